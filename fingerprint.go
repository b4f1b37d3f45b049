package cluster

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// fingerprint tells services apart that have the same secret and cluster name. It must survive a restart, so it covers
// only the program's import path, the topologies' names, and their strategies' settings. See [linkapi.SameService].
func fingerprint(topologies []Topology) uint64 {
	var stable, volatile []string
	if info, ok := debug.ReadBuildInfo(); ok {
		stable = append(stable, info.Path)
	}
	for _, t := range topologies {
		s, v := settingsOf(reflect.ValueOf(t.Strategy))
		stable, volatile = slices.Concat(stable, []string{t.Name}, s), append(volatile, v...)
	}
	return hashTexts(stable)&^linkapi.VolatileBits | hashTexts(volatile)&linkapi.VolatileBits
}

// settingsOf returns the texts and the port in a strategy's exported fields, except those that are named like a
// credential. A text is volatile if it could contain one anyway, as a URL or any field of the user's own strategy can.
func settingsOf(s reflect.Value) (stable, volatile []string) {
	if s = reflect.Indirect(s); s.Kind() != reflect.Struct {
		return nil, nil
	}

	// In a strategy with a lock, a list is probably its current nodes, which another goroutine may be changing.
	hasLock := slices.ContainsFunc(reflect.VisibleFields(s.Type()), func(f reflect.StructField) bool {
		return strings.HasSuffix(f.Type.String(), "Mutex")
	})
	for field, value := range s.Fields() {
		if !field.IsExported() || namesCredential(field.Name) {
			continue
		}
		if value.Kind() == reflect.Interface {
			value = value.Elem()
		}

		isText := field.Type == reflect.TypeFor[string]() || field.Type == reflect.TypeFor[[]string]() && !hasLock
		isPort := field.Name == "Port" && value.CanInt()
		switch {
		case builtInPackage(value) != "": // the user's strategy wraps one of ours
			inner, maybeSecret := settingsOf(value)
			stable, volatile = append(stable, inner...), append(volatile, maybeSecret...)
		case !isText && !isPort || value.IsZero():
		case builtInPackage(s) != "" && !strings.Contains(fmt.Sprint(value), "://"):
			stable = append(stable, fmt.Sprint(value))
		default:
			volatile = append(volatile, fmt.Sprint(value))
		}
	}
	return stable, volatile
}

// builtInPackage returns the name of a built-in strategy's package, or "" for any other value. This package can't import
// the strategies, or every program would link them.
func builtInPackage(s reflect.Value) string {
	if s = reflect.Indirect(s); s.Kind() != reflect.Struct {
		return ""
	}
	if name, ok := strings.CutPrefix(s.Type().PkgPath(), reflect.TypeFor[Answer]().PkgPath()+"/"); ok {
		return name
	}
	return ""
}

func namesCredential(field string) bool {
	has := func(word string) bool { return strings.Contains(strings.ToLower(field), word) }
	return slices.ContainsFunc([]string{"secret", "token", "pass", "apikey", "auth", "cred"}, has)
}

func hashTexts(texts []string) uint64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", texts))
	return binary.BigEndian.Uint64(sum[:])
}

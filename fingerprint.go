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
		s, v := settingsOf(t.Strategy)
		stable, volatile = slices.Concat(stable, []string{t.Name}, s), append(volatile, v...)
	}
	return hashTexts(stable)&^linkapi.VolatileBits | hashTexts(volatile)&linkapi.VolatileBits
}

// settingsOf returns the texts and the port in a strategy's exported fields, except those that are named like a
// credential. A text is volatile if it could contain one anyway, as a URL or any field of the user's own strategy can.
func settingsOf(s Strategy) (stable, volatile []string) {
	v := reflect.Indirect(reflect.ValueOf(s))
	if v.Kind() != reflect.Struct {
		return nil, nil
	}

	isBuiltIn := strings.HasPrefix(v.Type().PkgPath(), reflect.TypeFor[Answer]().PkgPath()+"/")
	for field, value := range v.Fields() {
		isText := field.Type == reflect.TypeFor[string]() || field.Type == reflect.TypeFor[[]string]()
		isPort := field.Name == "Port" && value.CanInt()
		if !isText && !isPort || !field.IsExported() || value.IsZero() || namesCredential(field.Name) {
			continue
		}
		if text := fmt.Sprint(value); isBuiltIn && !strings.Contains(text, "://") {
			stable = append(stable, text)
		} else {
			volatile = append(volatile, text)
		}
	}
	return stable, volatile
}

func namesCredential(field string) bool {
	has := func(word string) bool { return strings.Contains(strings.ToLower(field), word) }
	return slices.ContainsFunc([]string{"secret", "token", "pass", "apikey", "auth", "cred"}, has)
}

func hashTexts(texts []string) uint64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", texts))
	return binary.BigEndian.Uint64(sum[:])
}

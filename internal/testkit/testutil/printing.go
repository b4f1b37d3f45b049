package testutil

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"
)

// WantHidden checks that neither fmt nor slog shows a secret, when it prints a pointer, its target, or a list with that.
func WantHidden[T any](tb testing.TB, secret string, pointer *T) {
	tb.Helper()
	raw := []byte(secret)
	spellings := []string{
		secret, hex.EncodeToString(raw), fmt.Sprintf("%X", raw), base64.StdEncoding.EncodeToString(raw),
		strings.Trim(fmt.Sprintf("%d", raw), "[]"),
	}

	target := reflect.ValueOf(pointer).Elem().Interface() // copies even a value that has a lock
	for _, v := range []any{pointer, target, []any{target}} {
		var text, json bytes.Buffer
		slog.New(slog.NewTextHandler(&text, nil)).Info("printing", "value", v)
		slog.New(slog.NewJSONHandler(&json, nil)).Info("printing", "value", v)
		outputs := map[string]string{"slog's text": text.String(), "slog's JSON": json.String()}
		for _, verb := range "vTtbcdoOqxXUeEfFgGsz" {
			for _, flag := range []string{"", "+", "#"} {
				format := "%" + flag + string(verb)
				outputs[format] = fmt.Sprintf(format, v)
			}
		}

		for how, output := range outputs {
			for _, spelling := range spellings {
				if strings.Contains(output, spelling) {
					tb.Errorf("%s shows the secret of a %T", how, v)
				}
			}
		}
	}
}

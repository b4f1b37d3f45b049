package rancher

import (
	"encoding/json"
	"fmt"

	"github.com/libcluster-go/cluster/internal/settings"
)

// printed is a Strategy without its methods.
type printed Strategy

func (s Strategy) redacted() printed {
	s.BaseURL = settings.RedactURL(s.BaseURL)
	return printed(s)
}

// Format implements [fmt.Formatter]. It prints all fields, but hides any credentials in BaseURL.
func (s Strategy) Format(f fmt.State, verb rune) { settings.Format(f, verb, s.redacted()) }

// MarshalJSON implements [json.Marshaler]. It hides any credentials in BaseURL, because logs are often JSON.
func (s Strategy) MarshalJSON() ([]byte, error) { return json.Marshal(s.redacted()) }

package kubernetes

import (
	"encoding/json"
	"fmt"

	"github.com/libcluster-go/cluster/internal/settings"
)

// printed is a Strategy without its methods.
type printed Strategy

func (s Strategy) redacted() printed {
	s.APIServer = settings.RedactURL(s.APIServer)
	return printed(s)
}

// Format implements [fmt.Formatter]. It prints all fields, but hides any credentials in APIServer.
func (s Strategy) Format(f fmt.State, verb rune) { settings.Format(f, verb, s.redacted()) }

// MarshalJSON implements [json.Marshaler]. It hides any credentials in APIServer, because logs are often JSON.
func (s Strategy) MarshalJSON() ([]byte, error) { return json.Marshal(s.redacted()) }

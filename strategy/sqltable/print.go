package sqltable

import (
	"fmt"

	"github.com/libcluster-go/cluster/internal/settings"
)

// Format implements [fmt.Formatter]. It prints all fields, but never the connection string inside DB.
func (s Strategy) Format(f fmt.State, verb rune) {
	type fields Strategy // has no methods
	settings.Format(f, verb, fields(s))
}

//go:build !go1.27

package web

import "net/http"

// allowAllHeaderValues has nothing to do before Go 1.27, which begins to limit their number.
func allowAllHeaderValues(*http.Server) {}

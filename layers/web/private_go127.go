//go:build go1.27

package web

import "net/http"

// allowAllHeaderValues leaves the limit to the first node. Copying it won't do, because a hop adds values.
func allowAllHeaderValues(s *http.Server) { s.MaxHeaderValueCount = s.MaxHeaderBytes }

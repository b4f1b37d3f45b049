//go:build !older

package main

// links has a file of its own because older builds lack Links; see api_older.go.
func (e *meshEndpoint) links() int { return len(e.mesh.Links()) }

//go:build !linux

package address

// A Watcher always reports a change on this system, so each Check reads all interfaces.
type Watcher struct{}

// Watch returns nil.
func Watch() *Watcher { return nil }

func (*Watcher) changed() bool { return true }

// Close does nothing.
func (*Watcher) Close() {}

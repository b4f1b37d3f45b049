package settings

import "errors"

// ErrNoPod is the failure of a strategy whose lookups work, but have never found a pod. It doesn't keep a new node from
// starting a cluster if another topology lists that node.
var ErrNoPod = errors.New("no pod is selected, not even this one")

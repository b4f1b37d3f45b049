// Package kubernetes compares cluster.WatchNodes on strategy/kubernetes with an informer of client-go. It is a
// package of its own, so that the other benchmarks' processes don't carry client-go in their memory.
package kubernetes

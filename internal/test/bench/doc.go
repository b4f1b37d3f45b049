// Package bench compares the library's performance with that of alternatives. It
// contains only benchmarks, which need Linux. README.md has the results and says how to
// repeat them.
package bench

// Package testmain is the TestMain of packages whose tests mostly wait.
//
//	func TestMain(m *testing.M) { testmain.Run(m, 8) }
package testmain

import (
	"flag"
	"strconv"
	"testing"

	"go.uber.org/goleak"

	"github.com/libcluster-go/cluster/internal/test/testenv"
)

// Run runs the tests of a package and exits. Leaked goroutines count as a failure.
// parallel replaces the default of go test's -parallel flag, the number of CPUs, which is
// too low for tests that wait.
func Run(m *testing.M, parallel int) {
	skipExitSleep()
	testenv.Clear()
	if err := flag.Set("test.parallel", strconv.Itoa(parallel)); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m)
}

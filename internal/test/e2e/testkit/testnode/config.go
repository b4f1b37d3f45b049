//go:build linux

// Package testnode is the program that the end-to-end tests run on their hosts. Each node is a process with a
// supervisor. It does the work that its [Config] asks for, and tells the test what it has seen in a [Report].
//
//	func TestMain(m *testing.M) {
//		testnode.Main(nil)
//		testutil.Main(m, 8)
//	}
//
//	w := testnode.NewWorld(t, 3, testnode.Config{Job: true})
//	w.StartAll()
//	w.Isolate(w.Hosts[w.AwaitJob(0, 1, 2)])
package testnode

import (
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

// The signals that a node obeys.
const (
	GoAhead        = syscall.SIGUSR1 // ends the waits that the Config asks for
	StopSupervisor = syscall.SIGUSR2 // stops the supervisor, but not the process
	DelistFirst    = syscall.SIGHUP  // takes the first of the Hosts off the list, as when a program reloads its settings
)

// A Config sets up a node. The zero value of a field turns its feature off, or selects the library's default.
type Config struct {
	Hosts       []string // a static list
	URL         string   // topologies instead of Hosts, as in LIBCLUSTER_TOPOLOGY
	Registry    string   // a directory instead of Hosts, in which nodes register as in a database
	CountListed bool     // wraps the first strategy, for Report.Listed
	OwnConnect  bool     // plain TCP connections to PoolPort replace the mesh

	Hostname         string            // replaces the machine's
	Mounts           map[string]string // replacements for files, by path
	Advertise        string
	DownAfter, Grace time.Duration
	Heartbeat        time.Duration
	Secrets          string       // a file with the secrets, one per line; the node follows its changes
	Lease            string       // the file that stores the lease
	Certificate      *Certificate // replaces the secret

	Unready  bool // until GoAhead
	Shutdown bool // the node ends with Shutdown instead of Stop
	Unstable int  // how many of the last Hosts may die without confirming that this node stops
	Probe    bool // port 8080 has the readiness probe
	Routes   bool // port 8080 routes each request to the owner of its path, which answers with its host

	Talk        int    // messages of this size go to every node, each followed by a request
	Streams     bool   // a stream to each new node must work before the talk begins
	Requests    bool   // 100 requests a second go to every node
	Bulk        bool   // messages of 16 MiB go to every node, one after the other
	LateBulk    bool   // one such message goes to every node at GoAhead
	Chat        bool   // a few short messages a second go to every node
	IdleStreams int    // to every node; they are checked at GoAhead
	LateStreams bool   // the first stream to every node is opened and checked at GoAhead
	LoadTo      string // the host that gets enough messages and stream data to fill its buffers

	Job        bool // the node is a candidate for a singleton, and holds long polls until GoAhead
	JobCall    bool // each run of the job has a call that lasts until it is canceled
	Polls      int  // the node makes this many long polls at the job, and as many at owners
	Priority   int  // of the job
	MinMembers int  // of the job and the tasks

	Tasks    int
	TaskRuns bool          // Report.Runs includes the tasks
	Memory   int           // how many bytes each task holds
	Login    time.Duration // how much CPU time each task needs before it counts as running

	Values   bool // the node creates ValuesPerNode values once all nodes are ready, and only then offers the job
	Counters int  // the node keeps counting up those of this many keys that it owns
}

// A Certificate is a node's own, with its key and the roots that it trusts. All are in PEM.
type Certificate struct {
	Own, Key []byte
	Roots    [][]byte
}

// A Report is what a node has seen so far.
type Report struct {
	Self       cluster.Node
	Reason     transport.Reason // why this node isn't ready
	NotReady   string           // the same in words
	InMajority bool
	Stopped    bool   // after StopSupervisor
	Secrets    string // the file's content that is in use
	Listed     int    // the names in the first topology's latest result

	Members int            // including this node
	Ready   int            // the members that are ready, and either this node or linked with it
	Rank    []cluster.Node // the owners of the job

	Linked        map[cluster.Node]time.Time // since when
	Aliased       int                        // links that were also reached by another name
	Ups, Downs    int                        // links that began and ended
	Lost          map[cluster.Node]int       // how often the link ended
	FirstLost     map[cluster.Node]time.Time // when the node got the event for the first of those ends
	UnlinkedPairs []linkapi.Pair
	Crashed       []cluster.Node // the members that this node has ever taken for crashed

	Descriptors int
	Goroutines  int
	Heap        uint64 // bytes that were in use at the latest garbage collection
	PeakMemory  int    // resident, in kB

	Heard           map[cluster.Node]time.Time // when the latest message of the talk arrived
	Failed          map[cluster.Node]string    // the first message that didn't arrive, or request or stream that failed
	Wrong           string                     // the first message that arrived twice, out of order or damaged
	Requests        int                        // that this node has tried
	Bulk            int                        // the messages of 16 MiB that arrived
	Opened, Checked int                        // streams

	// The job counts as the last task.
	Copies                    []uint8 // how many copies of each task run here
	Starts, Ends, MostRunning int
	Runs                      []Run

	Waiting, Refused int      // the long polls that this node has received
	Answered         int      // the long polls that this node has made
	PollErrors       []string // of those that failed

	Values int
	Counts [][]int // the acknowledged values of each counter
}

// A Run is one call of a task or the job. All hosts share one clock.
type Run struct {
	Task         int
	Began, Ended time.Time
}

// RunsJob reports whether the job runs on the node.
func (r Report) RunsJob() bool { return len(r.Copies) > 0 && r.Copies[len(r.Copies)-1] > 0 }

// LastRun returns the run that began last.
func (r Report) LastRun() Run { return r.Runs[len(r.Runs)-1] }

package main

import (
	"bytes"
	"context"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	miekg "github.com/miekg/dns"
	"go.uber.org/goleak"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const testSecret = "a secret of the tests"

// start runs a node that links with others, and returns it.
func start(t *testing.T, config mesh.Config, others ...string) string {
	t.Helper()
	config.Secrets, config.Bind, config.Logger = []string{testSecret}, "127.0.0.1:0", slog.New(slog.DiscardHandler)
	m, err := mesh.Listen(config)
	if err != nil {
		t.Fatal(err)
	}
	sup, err := cluster.Start(t.Context(), []cluster.Topology{{Name: "test", Strategy: static.Strategy{Hosts: others}}},
		cluster.WithTransport(m), cluster.WithLogger(config.Logger))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		sup.Stop()
		if err := sup.Wait(); err != nil {
			t.Error(err)
		}
		m.Close()
	})
	if err := sup.WaitMembers(t.Context(), 1+len(others)); err != nil {
		t.Fatal(err)
	}
	return m.Addr().String()
}

// expect runs a command line and checks its exit status and what it prints.
func expect(t *testing.T, status int, args []string, want ...string) {
	t.Helper()
	var printed bytes.Buffer
	if got := run(t.Context(), args, &printed, &printed); got != status {
		t.Errorf("cluster %s: exit status %d; want %d", strings.Join(args, " "), got, status)
	}
	for _, text := range want {
		if !strings.Contains(printed.String(), text) {
			t.Errorf("cluster %s printed\n%s\nwant %q", strings.Join(args, " "), printed.String(), text)
		}
	}
}

func TestDoctor(t *testing.T) {
	first := start(t, mesh.Config{Cluster: "web"})
	second := start(t, mesh.Config{Cluster: "web"}, first)
	url := "static://" + first + "," + second
	impostor := start(t, mesh.Config{Cluster: "web", Advertise: first})
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	alone, foreign := start(t, mesh.Config{}), start(t, mesh.Config{Cluster: "db"})
	const closed = "127.0.0.1:1" // no test that listens on port 0 gets this one
	for _, tt := range []struct {
		name, secret, cluster, url string
		status                     int
		want                       []string
	}{
		{"healthy", testSecret, "web", url, exitOK, []string{"it lists 2 nodes", "node " + second + ": it is reachable", "all nodes are linked with each other\n"}},
		{"two sources", testSecret, "web", "static://" + first + " static://" + second, exitOK, []string{"source static-2: it lists " + second, "with each other\n"}},
		{"one seed", testSecret, "web", "static://" + second, exitOK, []string{"also with " + first, "CLUSTER_NAME"}},
		{"alone", testSecret, "", "static://" + alone, exitOK, []string{"the node is alone", "note: "}},
		{"no secret", "", "web", url, exitProblem, []string{"CLUSTER_SECRET is not set"}},
		{"a short secret", "abc", "web", url, exitProblem, []string{"PROBLEM  secret: a secret in CLUSTER_SECRET"}},
		{"another secret", "another secret of the tests", "web", url, exitProblem, []string{"PROBLEM  secret " + first, "set CLUSTER_SECRET to the same value"}},
		{"another cluster", testSecret, "billing", url, exitProblem, []string{"PROBLEM  cluster name " + first, `is "web", not "billing"`, "set CLUSTER_NAME"}},
		{"closed port", testSecret, "web", url + "," + closed, exitProblem, []string{"PROBLEM  port " + closed, "nothing listens there"}},
		{"the address of another node", testSecret, "web", "static://" + impostor, exitProblem, []string{"PROBLEM  address " + impostor, "another node answers there", "set CLUSTER_ADVERTISE=" + impostor + " "}},
		{"each problem", testSecret, "web", url + "," + closed + "," + impostor + "," + foreign, exitProblem, []string{
			"PROBLEM  port ", "PROBLEM  address ", "PROBLEM  cluster name ", "ok       node " + second,
		}},
		{"another protocol", testSecret, "web", "static://" + other.Listener.Addr().String(), exitProblem, []string{"PROBLEM  handshake ", "memberlist"}},
		{"two nodes with one address", testSecret, "web", "static://" + first + "," + impostor, exitProblem, []string{"PROBLEM  address " + impostor, "set CLUSTER_ADVERTISE"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Setenv("CLUSTER_SECRET", tt.secret)
			t.Setenv("CLUSTER_NAME", tt.cluster)
			expect(t, tt.status, []string{"doctor", tt.url}, tt.want...)
		})
	}
}

// TestDoctorExplains covers errors that are hard to cause on one host.
func TestDoctorExplains(t *testing.T) {
	for want, c := range map[string]check{
		"make this host's DNS servers know it": explain(&net.DNSError{Err: "no such host", Name: "web", IsNotFound: true}),
		"a firewall drops the packets":         explain(&net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}),
		"the name may be right":                explain(&net.DNSError{Err: "server misbehaving", Name: "web"}),
		"was removed":                          explain(&mesh.RefusedError{Code: mesh.CodeUnwanted}),
		"check its authority":                  explain(&mesh.RefusedError{Code: mesh.CodeTLS}),
		"refuses the link":                     explain(&mesh.RefusedError{Code: mesh.CodeFull}),
		"set the MTU":                          explain(errLongPackets),
		"stopped or overloaded":                explain(&mesh.NodeError{Op: "connect", Err: mesh.ErrHandshakeTime}),
		"a firewall rejects the packets":       explain(&net.OpError{Op: "dial", Err: syscall.EHOSTUNREACH}),
		"read its log":                         explain(os.ErrClosed),
	} {
		if !strings.Contains(c.Fix, want) || c.Error == "" {
			t.Errorf("%+v; want a fix with %q", c, want)
		}
	}
}

func TestDoctorAsksTheSource(t *testing.T) {
	forbidden := `{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"Forbidden","code":403,"message":"no"}`
	unready := `{"kind":"EndpointSliceList","apiVersion":"discovery.k8s.io/v1","metadata":{"resourceVersion":"1"},"items":[
		{"metadata":{"name":"web-1"},"endpoints":[{"addresses":["127.0.0.1"],"conditions":{"ready":false}}]}]}`
	for _, tt := range []struct{ name, url, want string }{
		{"no role", kubernetesAPI(t, http.StatusForbidden, forbidden), `needs the rule {apiGroups: ["discovery.k8s.io"]`},
		{"no pod is ready", kubernetesAPI(t, http.StatusOK, unready) + "&port=1", "none is ready"},
		{"no such name", "dns://wbe.internal.?port=4370&complete=true&interval=10ms&servers=" + nameserver(t), "check the spelling of the names"},
		{"which name", "dns://wbe.internal.?port=4370&complete=true&interval=10ms&servers=" + nameserver(t), "name=wbe.internal. server=127.0.0.1:"},
		{"no pod in DNS", "kubernetes-dns://prod/web?port=4370&interval=10ms&servers=" + nameserver(t), "set publishNotReadyAddresses: true"},
		{"no file", "hostsfile://" + filepath.ToSlash(t.TempDir()) + "/hosts", "hosts"},
	} {
		t.Run(tt.name, func(t *testing.T) { expect(t, exitProblem, []string{"doctor", tt.url}, "PROBLEM  source: ", tt.want) })
	}
}

// kubernetesAPI starts an API server with a fixed response, and returns the URL of a
// service there.
func kubernetesAPI(t *testing.T, status int, body string) (url string) {
	t.Helper()
	api := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.URL.Query().Has("watch") {
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done() // nothing changes
			return
		}
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}))
	t.Cleanup(api.Close)
	account := t.TempDir()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: api.Certificate().Raw})
	for name, content := range map[string][]byte{"token": []byte("t"), "ca.crt": ca} {
		if err := os.WriteFile(filepath.Join(account, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return fmt.Sprintf("kubernetes://prod/web?apiserver=%s&serviceaccountpath=%s", api.URL, filepath.ToSlash(account))
}

// nameserver starts a DNS server that knows no name.
func nameserver(t *testing.T) (addr string) {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ready, ended := make(chan struct{}), make(chan error, 1)
	server := &miekg.Server{PacketConn: conn, NotifyStartedFunc: func() { close(ready) }, Handler: miekg.HandlerFunc(func(w miekg.ResponseWriter, q *miekg.Msg) {
		reply := new(miekg.Msg).SetRcode(q, miekg.RcodeNameError)
		reply.RecursionAvailable = true
		_ = w.WriteMsg(reply)
	})}
	go func() { ended <- server.ActivateAndServe() }()
	<-ready
	t.Cleanup(func() {
		_ = server.Shutdown()
		<-ended
	})
	return conn.LocalAddr().String()
}

func TestDiscover(t *testing.T) {
	expect(t, exitOK, []string{"discover", "static://10.0.0.1,web:4371"}, "2 nodes\n10.0.0.1:4370\nweb:4371\n")
	expect(t, exitOK, []string{"discover", "static://10.0.0.1", "-json"}, `{"nodes":["10.0.0.1:4370"],"complete":true}`)
	expect(t, exitProblem, []string{"discover", "-json", "static://"}, `{"nodes":[],"complete":true}`)
	expect(t, exitProblem, []string{"discover", "hostsfile://" + filepath.ToSlash(t.TempDir()) + "/none"}, "0 nodes", "error: hostsfile:")
	t.Setenv("CLUSTER_TOPOLOGY", "static://10.0.0.9")
	expect(t, exitOK, []string{"discover"}, "10.0.0.9:4370")
}

// The early results of a slow lookup must not be taken for its answer.
func TestAskWaitsForTheLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := cluster.Poller{Interval: time.Minute, Lookup: func(_ context.Context, d cluster.Discovery) cluster.Answer {
			d.Report(cluster.Answer{Nodes: []cluster.Node{"a:1"}, Provisional: true})
			time.Sleep(4 * time.Second)
			return cluster.Answer{Nodes: []cluster.Node{"a:1", "b:1"}, Err: os.ErrDeadlineExceeded, Complete: true}
		}}
		if a := (source{strategy: slow}).ask(t.Context()); len(a.Nodes) != 2 || a.Err == nil {
			t.Errorf("got %+v; want two nodes and an error", a)
		}
	})
}

// A feed passes on each write.
type feed chan string

func (f feed) Write(p []byte) (int, error) { f <- string(p); return len(p), nil }

func TestDiscoverWatches(t *testing.T) {
	hosts := filepath.Join(t.TempDir(), "hosts")
	write := func(text string) {
		if err := os.WriteFile(hosts, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("10.0.0.1")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	out, status := make(feed), make(chan int)
	go func() {
		defer close(out)
		status <- run(ctx, []string{"discover", "hostsfile://" + filepath.ToSlash(hosts) + "?interval=10ms", "-watch", "-json"}, out, &bytes.Buffer{})
	}()
	first := <-out
	write("10.0.0.2")
	second := <-out
	if strings.Contains(second, `[]`) { // the file was read while it was empty
		second = <-out
	}
	cancel()
	if got := []string{first, second}; <-status != exitOK || !slices.Equal(got, []string{"{\"nodes\":[\"10.0.0.1:4370\"],\"complete\":true}\n", "{\"nodes\":[\"10.0.0.2:4370\"],\"complete\":true}\n"}) {
		t.Errorf("it printed %q", got)
	}
}

func TestUsage(t *testing.T) {
	for _, args := range [][]string{nil, {"dotcor"}, {"doctor", "-watch", "static://a"}, {"discover", "static://a", "b"}, {"discover", "-x"}} {
		expect(t, exitUsage, args, "usage: cluster discover")
	}
	expect(t, exitUsage, []string{"discover", "static://a?prot=1"}, `"prot"`, "static://HOSTS?NAME=VALUE", "port")
}

//go:build linux

package bench

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"
)

// BenchmarkRoute compares a route with proxies in front of the owner's HTTP port. Every request is forwarded.
func BenchmarkRoute(b *testing.B) {
	proxy := []string{"ReverseProxy"}
	for _, work := range []struct {
		name    string
		measure func(*webPair)
		systems []string
	}{
		{"1kB", func(p *webPair) { p.steady(64, 1000, 1000) }, []string{"ReverseProxy", "HAProxy"}},
		{"1MB-down", func(p *webPair) { p.steady(4, 0, 1e6) }, proxy},
		{"1MB-up", func(p *webPair) { p.steady(4, 1e6, 0) }, proxy},
		{"burst", (*webPair).burst, proxy},
		{"WebSockets", (*webPair).webSockets, proxy},
		{"stalled", func(p *webPair) { p.stalled(false) }, nil},
		{"stalled-HTTP2", func(p *webPair) { p.stalled(true) }, nil},
	} {
		for _, system := range append([]string{"mesh"}, work.systems...) {
			b.Run(work.name+"/system="+system, func(b *testing.B) {
				for b.Loop() {
					work.measure(startWebPair(b, system))
				}
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}

// BenchmarkLossyRoute runs Route/1kB in a new network namespace, which drops 1 % of the owner's packets.
func BenchmarkLossyRoute(b *testing.B) {
	const script = `ip link set lo up mtu 1500 gso_max_segs 1 && nft -f - && exec "$@"`
	const rules = `table ip loss {
		chain input {
			type filter hook input priority 0
			ip saddr ` + ownerIP + ` numgen random mod 100 < 1 drop
			ip daddr ` + ownerIP + ` numgen random mod 100 < 1 drop
		}
	}
	`
	for _, system := range []string{"mesh", "ReverseProxy"} {
		b.Run("system="+system, func(b *testing.B) {
			for b.Loop() {
				cmd := exec.CommandContext(b.Context(), "unshare", "--map-root-user", "--net", "sh", "-c", script, "sh",
					os.Args[0], "-test.run=^$", "-test.bench=^BenchmarkRoute$/1kB/"+system, "-test.benchtime=1x",
					fmt.Sprint("-load=", *loadTime*4)) // many times as long as a retransmission takes
				cmd.Stdin = bytes.NewBufferString(rules)
				out, err := cmd.CombinedOutput()

				found := regexp.MustCompile(`([\d.]+) msgs/s`).FindSubmatch(out)
				if err != nil || found == nil {
					b.Fatalf("this benchmark needs unshare, ip and nft: %v\n%s", err, out)
				}
				rate, _ := strconv.ParseFloat(string(found[1]), 64)
				b.ReportMetric(rate, "msgs/s")
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

// crowd returns the number of clients that come at once.
func crowd() int {
	if testing.Short() {
		return 20
	}
	return 1000
}

// post sends data, and checks the size of the response.
func (p *webPair) post(client *http.Client, data []byte, size int) error {
	response, err := client.Post(fmt.Sprint("http://", p.entry, "/rooms/a/?", size), "text/plain", bytes.NewReader(data))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if n, err := io.Copy(io.Discard, response.Body); err != nil || n != int64(size) || response.StatusCode != http.StatusOK {
		return errors.Join(fmt.Errorf("got %s with %d of %d bytes", response.Status, n, size), err)
	}
	return nil
}

func (p *webPair) reportCPU(before time.Duration, requests int64) {
	p.ReportMetric(float64((p.cpuTime()-before).Microseconds())/float64(requests), "cpu-µs")
}

func (p *webPair) steady(clients, up, down int) {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}}
	defer client.CloseIdleConnections()
	l := load{send: func(data []byte) error { return p.post(client, data, down) }, senders: clients, size: up}
	_, err := l.sendFor(*loadTime / 2)
	must(p, err)

	began, cpu := time.Now(), p.cpuTime()
	requests, err := l.sendFor(*loadTime)
	must(p, err)
	p.ReportMetric(float64(requests)/time.Since(began).Seconds(), "msgs/s")
	p.reportCPU(cpu, requests)
}

// burst sends the first requests of an entry, all at once. The owner answers when it has them all.
func (p *webPair) burst() {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: crowd()}}
	defer client.CloseIdleConnections()

	cpu := p.cpuTime()
	var clients sync.WaitGroup
	for range crowd() {
		clients.Go(func() {
			if err := p.post(client, make([]byte, 1000), burstSize); err != nil {
				p.Error(err)
			}
		})
	}
	clients.Wait()
	p.reportCPU(cpu, int64(crowd()))
}

// webSockets measures idle connections, each of which has had one message echoed.
func (p *webPair) webSockets() {
	before := p.memory(p.entry) + p.memory(p.owner)
	for range crowd() {
		conn, err := net.Dial("tcp", p.entry)
		must(p, err)
		defer conn.Close()

		fmt.Fprint(conn, "GET /rooms/a/ HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		reader := bufio.NewReader(conn)
		response, err := http.ReadResponse(reader, nil)
		must(p, err)
		response.Body.Close()

		fmt.Fprintln(conn, "hello")
		if line, err := reader.ReadString('\n'); line != "hello\n" {
			p.Fatalf("got %s, %q, %v; want the echo", response.Status, line, err)
		}
	}
	p.ReportMetric((p.memory(p.entry)+p.memory(p.owner)-before)/float64(crowd()), "memory-kB")
}

// stalled measures the entry's memory for downloads that were fast at first, so that their windows could grow. It
// fails if they take more than 800 kB each, or hold up another request.
func (p *webPair) stalled(http2 bool) {
	pool := &http.Transport{Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}}
	pool.Protocols.SetHTTP1(!http2)
	pool.Protocols.SetUnencryptedHTTP2(http2)
	pool.DialContext = (&net.Dialer{Control: limitBuffers}).DialContext
	defer pool.CloseIdleConnections()
	client := &http.Client{Transport: pool}

	before := p.memory(p.entry)
	for range crowd() {
		response, err := client.Get("http://" + p.entry + "/rooms/a/?1000000000")
		must(p, err)
		defer response.Body.Close()
		_, err = io.CopyN(io.Discard, response.Body, 1e6)
		must(p, err)
	}
	time.Sleep(*loadTime) // the last windows fill

	began := time.Now()
	client.Timeout = 5 * time.Second
	must(p, p.post(client, nil, 1000))
	p.ReportMetric(milliseconds(time.Since(began)), "other-ms")

	each := (p.memory(p.entry) - before) / float64(crowd())
	if p.ReportMetric(each, "memory-kB"); each > 800 && !testing.Short() {
		p.Errorf("a stalled download takes %.0f kB; want at most 800", each)
	}
}

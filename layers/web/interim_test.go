package web_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// upload announces a body to node 0, and sends it after a 100. It returns all status codes, and the last body.
func (s *site) upload(url string) (codes []int, body string) {
	s.Helper()
	conn := s.dialEntry()
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 6\r\n\r\n", url)
	sendBody := sync.OnceFunc(func() { fmt.Fprint(conn, "upload") })

	for responses := bufio.NewReader(conn); ; {
		response, err := http.ReadResponse(responses, nil)
		if err != nil {
			return codes, err.Error()
		}
		code := response.StatusCode
		codes = append(codes, code)
		if code == http.StatusContinue {
			sendBody()
		}

		data, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if code >= http.StatusOK {
			return codes, string(data)
		}
		if response.Close {
			s.Errorf("the interim response %d closes the connection", code)
		}
	}
}

func TestInterimResponsesDuringAStop(t *testing.T) {
	for name, tt := range map[string]struct {
		pause  time.Duration // before the handler does anything
		writes []int         // the status codes that the handler sends before it reads
		want   []int
	}{
		"reads at once":    {0, nil, []int{100, 200}},
		"reads late":       {2 * time.Second, nil, []int{100, 200}},
		"sends hints":      {0, []int{103}, []int{103, 100, 200}},
		"asks and flushes": {0, []int{100, 200}, []int{100, 200}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, func(w http.ResponseWriter, r *http.Request) {
					time.Sleep(tt.pause)
					for _, code := range tt.writes {
						if w.WriteHeader(code); code == http.StatusOK {
							http.NewResponseController(w).Flush()
						}
					}
					body, _ := io.ReadAll(r.Body)
					w.Write(body)
				}, withDelay(time.Minute))
				var stop sync.WaitGroup
				defer stop.Wait()
				stop.Go(func() { s.stop(0) })
				time.Sleep(time.Second)

				for range 10 { // the order of goroutines matters
					began := time.Now()
					codes, body := s.upload(s.room(1))
					took := time.Since(began).Truncate(time.Second)
					if !slices.Equal(codes, tt.want) || body != "upload" || took != tt.pause {
						t.Fatalf("got %v and %q after %s; want %v and the upload", codes, body, took, tt.want)
					}
				}
			})
		})
	}
}

func TestOwnerMayRefuseAnUploadBeforeItIsSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no", http.StatusForbidden) })
		s.Delay(time.Millisecond)
		if codes, body := s.upload(s.room(1)); !slices.Equal(codes, []int{403}) || body != "no\n" {
			t.Errorf("got %v and %q; want only the handler's 403", codes, body)
		}
	})
}

// If the upload were sent after the 200, its write would fail once the owner has closed, and cut the response.
func TestOwnerMayIgnoreAnUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		data := make([]byte, size)
		s := newSite(t, func(w http.ResponseWriter, _ *http.Request) { w.Write(data) })
		for _, sent := range []int{0, size} { // a client needn't wait for the 100
			conn := s.dialEntry()
			fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n",
				s.room(1), size)
			var upload sync.WaitGroup
			upload.Go(func() { conn.Write(data[:sent]) })

			response, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatal(err)
			}
			if n, err := io.Copy(io.Discard, response.Body); n != size || err != nil {
				t.Errorf("after sending %d bytes: got %d bytes and %v; want the whole response", sent, n, err)
			}
			response.Body.Close()
			conn.Close()
			upload.Wait()
		}
	})
}

func TestOwnerCrashesBeforeItAsksForAnUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, func(http.ResponseWriter, *http.Request) { time.Sleep(time.Second / 2) })
		var crash sync.WaitGroup
		defer crash.Wait()
		room := s.room(1)
		crash.Go(func() {
			time.Sleep(time.Second / 4)
			s.Crash(1)
		})
		if codes, body := s.upload(room); !slices.Equal(codes, []int{502}) {
			t.Errorf("got %v and %q; want 502", codes, body)
		}
	})
}

package rancher

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"time"
)

type object = map[string]any

// A server answers as Rancher's metadata service v0.9.5 does. It is also an
// http.RoundTripper, so it works in virtual time.
type server struct {
	mu       sync.Mutex
	metadata object // by path
	version  int
	changed  chan struct{}    // closed at the next change
	broken   http.HandlerFunc // replaces the normal handler; nil if the server is healthy
	requests int
	noWait   bool // the server doesn't wait for a change
}

func newServer(containers ...object) *server {
	s := &server{changed: make(chan struct{})}
	s.set(containers...)
	return s
}

// running returns a container. More fields follow as key and value.
func running(ip string, more ...any) object {
	c := object{
		"name": "default-web-" + ip, "uuid": "uuid-" + ip, "primary_ip": ip, "ips": []any{ip}, "state": "running", "health_state": nil,
		"network_from_container_uuid": nil, "labels": object{}, "ports": nil, "create_index": 1, "start_count": 1,
	}
	for i := 0; i < len(more); i += 2 {
		c[more[i].(string)] = more[i+1]
	}
	return c
}

// service returns a service. The real one has null for an empty list.
func service(name string, containers ...object) object {
	s := object{"name": name, "kind": "service", "scale": len(containers), "sidekicks": nil, "containers": nil}
	if len(containers) > 0 {
		s["containers"] = containers
	}
	return s
}

// set replaces the containers of the client's own service.
func (s *server) set(containers ...object) {
	web := service("web", containers...)
	s.load(object{"self/service": web, "self/stack": object{"name": "default", "services": []any{web}}, "containers": containers})
}

func (s *server) load(metadata object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version++
	s.metadata = maps.Clone(metadata)
	s.metadata["version"] = strconv.Itoa(s.version)
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *server) breakDown(broken http.HandlerFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.broken = broken
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	if query := r.URL.Query(); query.Get("wait") == "true" && !s.noWait {
		seconds, _ := strconv.Atoi(query.Get("maxWait"))
		timeout := time.After(time.Duration(seconds) * time.Second)
		for waiting := true; waiting && query.Get("value") == s.metadata["version"]; {
			changed := s.changed
			s.mu.Unlock()
			select {
			case <-changed:
			case <-timeout:
				waiting = false
			case <-r.Context().Done():
				waiting = false
			}
			s.mu.Lock()
		}
	}
	if broken := s.broken; broken != nil {
		s.mu.Unlock()
		defer s.mu.Lock()
		broken(w, r)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	value, ok := s.metadata[strings.TrimPrefix(r.URL.Path, "/latest/")]
	if !ok {
		w.WriteHeader(http.StatusNotFound)
		value = object{"code": 404, "message": "Not found", "type": "error"}
	}
	_ = json.NewEncoder(w).Encode(value)
}

// RoundTrip implements http.RoundTripper.
func (s *server) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return w.Result(), nil
}

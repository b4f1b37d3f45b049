package rules_test

import (
	"encoding/json"
	"errors"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/internal/test/memory"
)

// People read the JSON, so it has named states and error messages, and omits zero times.
func TestStatusAsJSON(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1", "c:1"), func(w *world) {
		w.net.Name("myself:1", "me:1")
		x, y := newSource(), newSource()
		w.start([]cluster.Topology{{Name: "x", Strategy: x}, {Name: "y", Strategy: y}, {Name: "z", Strategy: newSource()}})
		x.report(list("a:1", "b:1", "down:1", "myself:1"))
		time.Sleep(time.Second)
		x.report(cluster.Answer{Nodes: nodes("a:1", "down:1", "myself:1"), Keep: nodes("k:1"), Complete: true}, cluster.Answer{Nodes: nodes("c:1"), Skipped: []error{errors.New("a bad record")}})
		y.report(failure(), failure())
		wantJSON(w.T, w.sup, `{"self":"me:1","links":[`+
			`{"node":"a:1","instance":"I","since":"2000-01-01T00:00:00Z"},`+
			`{"node":"b:1","instance":"I","since":"2000-01-01T00:00:00Z"},`+
			`{"node":"c:1","instance":"I","since":"2000-01-01T00:00:01Z"}],"members":[`+
			`{"node":"a:1","instance":"I","state":"not_ready","linked":true},`+
			`{"node":"b:1","instance":"I","state":"not_ready","linked":true},`+
			`{"node":"c:1","instance":"I","state":"not_ready","linked":true},`+
			`{"node":"me:1","instance":"I","state":"not_ready","self":true,"linked":true}],"topologies":[`+
			`{"name":"x","strategy":"*rules_test.source","state":"ok","last_answer":"2000-01-01T00:00:01Z","last_complete":"2000-01-01T00:00:01Z","skipped":"a bad record","nodes":[`+
			`{"node":"a:1","listing":"listed","listed_since":"2000-01-01T00:00:00Z","linked":true,"since":"2000-01-01T00:00:00Z"},`+
			`{"node":"b:1","listing":"missing","linked":true,"since":"2000-01-01T00:00:00Z","remove_at":"2000-01-01T00:00:31Z"},`+
			`{"node":"c:1","listing":"hinted","listed_since":"2000-01-01T00:00:01Z","linked":true,"since":"2000-01-01T00:00:01Z"},`+
			`{"node":"down:1","listing":"listed","listed_since":"2000-01-01T00:00:00Z","linked":false,"since":"2000-01-01T00:00:00Z","attempts":N,"last_error":"memory: connection refused: down:1","next_attempt":"T"},`+
			`{"node":"k:1","listing":"kept","listed_since":"2000-01-01T00:00:01Z","linked":false,"since":"2000-01-01T00:00:01Z"},`+
			`{"node":"myself:1","listing":"listed","listed_since":"2000-01-01T00:00:00Z","self":true,"linked":false,"since":"2000-01-01T00:00:00Z"}]},`+
			`{"name":"y","strategy":"*rules_test.source","state":"failing","failing_since":"2000-01-01T00:00:01Z","failures":2,"last_error":"the source can't be asked","nodes":[]},`+
			`{"name":"z","strategy":"*rules_test.source","state":"starting","nodes":[]}]}`)
	})
}

func wantJSON(t *testing.T, sup *cluster.Supervisor, want string) {
	t.Helper()
	b, err := json.Marshal(sup.Status())
	must(t, err)
	got := regexp.MustCompile(`"attempts":\d+`).ReplaceAllString(string(b), `"attempts":N`)
	got = regexp.MustCompile(`"instance":"\w+"`).ReplaceAllString(got, `"instance":"I"`)
	got = regexp.MustCompile(`"next_attempt":"[^"]+"`).ReplaceAllString(got, `"next_attempt":"T"`)
	if got != want {
		t.Errorf("got\n%s, want\n%s", got, want)
	}
}

func TestStatusOfStrategies(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne()
		want := func(when string, state status.SourceState, failures int, lastError string) {
			w.Helper()
			synctest.Wait()
			st := w.sup.Status().Topologies[0]
			if st.State != state || st.Failures != failures || st.LastError != lastError || st.FailingSince.IsZero() != (failures == 0) {
				w.Errorf("%s: %+v, want it %s after %d failures, the last one %q", when, st, state, failures, lastError)
			}
		}
		want("at first", status.SourceStarting, 0, "")
		src.report(failure())
		time.Sleep(time.Minute)
		src.end <- errors.New("another error")
		want("failures", status.SourceFailing, 2, "another error")
		time.Sleep(time.Second)
		want("run again", status.SourceFailing, 2, "another error")
		src.report(list("a:1"))
		want("an answer", status.SourceOK, 0, "another error")
		src.end <- nil
		want("Run has returned nil", status.SourceOK, 0, "another error")
		w.apply(cluster.Topology{Name: "test", Strategy: newSource()})
		want("another strategy", status.SourceStarting, 0, "")
		w.sup.Stop()
		want("stopped", status.SourceStopped, 0, "")
	})
}

func TestStatusSaysWhenTheLastCompleteAnswerCame(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		src, began := w.startOne(), time.Now()
		src.report(list())
		time.Sleep(time.Second)
		src.report(hint())
		if st := w.sup.Status().Topologies[0]; !st.LastComplete.Equal(began) || !st.LastAnswer.Equal(time.Now()) {
			w.Errorf("got %+v, want a complete answer at the start and another answer now", st)
		}
	})
}

func TestStatusHasSelfWithoutTopologies(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.start(nil)
		if got := w.sup.Status().Self; got != "me:1" {
			w.Errorf("got %q, want me:1", got)
		}
	})
}

// A fixedTraffic transport always reports the same counts.
type fixedTraffic struct{ *memory.Transport }

func (fixedTraffic) Traffic() transport.Traffic {
	return transport.Traffic{Sent: 1, Received: 2, RequestsSent: 3, RequestsReceived: 4, Waits: 5, Unsent: 6, Unhandled: 7, Dropped: 8}
}

func TestStatusAddsUpTheTrafficOfAllTransports(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.start([]cluster.Topology{
			{Name: "web", Strategy: hosts{}, Transport: fixedTraffic{w.join("me:2")}},
			{Name: "db", Strategy: hosts{}, Transport: fixedTraffic{w.join("me:3")}},
		})
		want := transport.Traffic{Sent: 2, Received: 4, RequestsSent: 6, RequestsReceived: 8, Waits: 10, Unsent: 12, Unhandled: 14, Dropped: 16}
		if got := w.sup.Status().Traffic; got == nil || *got != want {
			w.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestStatusAgreesEvenIfOneTransportDoesNotCompare(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		agreeing := &fakeAgreement{Transport: w.me, agree: transport.Agreement{Agreed: true}}
		w.start([]cluster.Topology{(&functions{}).topology("test", hosts{})}, cluster.WithTransport(agreeing))
		if st := w.sup.Status(); !st.Agreed {
			w.Errorf("status: %+v", st)
		}
	})
}

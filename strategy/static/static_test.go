package static_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/strategy/strategytest"
)

func TestConformance(t *testing.T) {
	strategytest.Test(t, strategytest.Harness{
		New: func(_ testing.TB, nodes ...cluster.Node) strategytest.Source {
			var s static.Strategy
			for _, n := range nodes {
				s.Hosts = append(s.Hosts, string(n))
			}
			return strategytest.Source{Strategy: s}
		},
		Bubble: true,
		Cannot: strategytest.Cannot{Change: "the list is fixed", Fail: "a fixed list can't fail"},
	})
}

func TestNodes(t *testing.T) {
	for name, tt := range map[string]struct {
		hosts   []string
		port    int
		want    []cluster.Node
		wantErr []string
	}{
		"none": {},
		"own and default port": {
			hosts: []string{"10.0.0.1:1", "Web.Internal."}, port: 4370,
			want: []cluster.Node{"10.0.0.1:1", "web.internal.:4370"},
		},
		"names and IPv6": {
			hosts: []string{"a@2001:DB8::1", "[::1]:1"}, port: 4370,
			want: []cluster.Node{"a@[2001:db8::1]:4370", "[::1]:1"},
		},
		"the mesh's port":  {hosts: []string{"web"}, want: []cluster.Node{"web:4370"}},
		"missing port":     {hosts: []string{"web:1", "web:"}, wantErr: []string{`Hosts[1] … "web:" … port ""`}},
		"IPv6 with a port": {hosts: []string{"::1:4372"}, port: 4370, wantErr: []string{"[::1]:4372"}},
		"several mistakes": {
			hosts: []string{"a b", "web", "http://web"}, port: 4370,
			wantErr: []string{`Hosts[0] … "a b"`, "Hosts[2]"},
		},
		"Port too large":           {hosts: []string{"web"}, port: 65536, wantErr: []string{"Port … 65536 … 1 to 65535"}},
		"spaces and a final comma": {hosts: strings.Split(" a, b:1 ,", ","), want: []cluster.Node{"a:4370", "b:1"}},
		"an empty variable":        {hosts: strings.Split("", ","), wantErr: []string{"Hosts[0]"}},
		"one node twice": {
			hosts: []string{"a@web", "web", "a@web"}, want: []cluster.Node{"a@web:4370", "web:4370", "a@web:4370"},
		},
		"two names at one address": {
			hosts:   []string{"a@127.0.0.1", "b@127.0.0.1:4370"},
			wantErr: []string{"a@127.0.0.1:4370", "b@127.0.0.1:4370", "port"},
		},
		"quotes and line ends": {hosts: []string{"\uFEFFweb@a", `"b"`, "'C'\r\n"}, want: []cluster.Node{"web@a:4370", "b:4370", "c:4370"}},
		"a list as a name":     {hosts: []string{"a;web@b"}, wantErr: []string{"a;web@b … one node per entry"}},
		"a variable as a name": {hosts: []string{"$(POD_NAME)@a"}, wantErr: []string{"$(POD_NAME)@a … placeholder"}},
		"too many":             {hosts: slices.Repeat([]string{"a"}, 20_001), wantErr: []string{"Hosts … limit of 20000 nodes"}},
		"Port negative":        {port: -1, wantErr: []string{"Port … -1"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := static.Strategy{Hosts: tt.hosts, Port: tt.port}
			got, err := s.Nodes()
			if !slices.Equal(got, tt.want) || (err != nil) != (tt.wantErr != nil) {
				t.Errorf("got %q, %v; want %q, an error: %t", got, err, tt.want, tt.wantErr != nil)
			}
			for _, want := range tt.wantErr {
				if err != nil && !testutil.Has(err.Error(), want) {
					t.Errorf("the error is %q; want %q in it", err, want)
				}
			}
			if invalid := s.Validate(); (invalid == nil) != (err == nil) {
				t.Errorf("Validate returns %v, Nodes %v", invalid, err)
			}
		})
	}
}

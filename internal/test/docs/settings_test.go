//go:build docs

package docs_test

import (
	"go/constant"
	"go/token"
	"go/types"
	"regexp"
	"strings"
	"testing"
)

const settingsPage = "docs/settings.md"

// settingsRows returns the second cell, which is the default, of each row of the tables in settings.md. The keys are
// the names in the row's first cell, or that whole cell if it is a description.
func settingsRows(t *testing.T) map[string]string {
	t.Helper()
	rows, name := map[string]string{}, regexp.MustCompile("^`[\\w.]+`$")
	for _, row := range matches(t, settingsPage, `(?m)^\| (.* \| .* \|.*)\|$`) {
		cells := strings.Split(row, " |")
		byDefault := strings.TrimSpace(cells[1])
		rows[cells[0]] = byDefault
		for part := range strings.SplitSeq(cells[0], ", ") {
			if name.MatchString(part) {
				rows[strings.Trim(part, "`")] = byDefault
			}
		}
	}
	return rows
}

func TestSettingsHasEachOptionAndField(t *testing.T) {
	t.Parallel()
	rows, found := settingsRows(t), 0
	for _, e := range exports(t) {
		name := e.String()
		isOption := strings.HasPrefix(e.name, "With") && !strings.Contains(e.name, ".")
		isField := regexp.MustCompile(`^(mesh\.Config|web\.Options|keyed\.Options)\.`).MatchString(name)
		if !isOption && !isField {
			continue
		}
		found++

		if name == "mesh.WithHeader" { // it changes one message and has no default, so a sentence describes it
			matches(t, settingsPage, "(`mesh.WithHeader`)")
		} else if rows[strings.TrimPrefix(name, "mesh.Config.")] == "" {
			t.Errorf("%s has no row with a default for %s", settingsPage, name)
		}
	}
	if found < 30 {
		t.Errorf("found only %d options and fields", found)
	}
}

// A variable is a string that begins with CLUSTER_, or that is passed to package os, directly or as a constant env….
func TestSettingsHasEachEnvironmentVariable(t *testing.T) {
	t.Parallel()
	variable := regexp.MustCompile(`"(CLUSTER_[A-Z_]+)"|(?:Getenv\(|LookupEnv\(|\benv\w+ += )"(\w+)"`)
	notShipped := regexp.MustCompile(`^examples/|^internal/test/|_test\.go$`)
	comment := regexp.MustCompile(`(?m)^\s*//.*$`)

	rows, found := settingsRows(t), map[string]bool{}
	for _, file := range goFiles(t) {
		if notShipped.MatchString(file) {
			continue
		}
		code := comment.ReplaceAllString(matches(t, file, `(?s)(.+)`)[0], "")
		for _, m := range variable.FindAllStringSubmatch(code, -1) {
			name := m[1] + m[2]
			found[name] = true
			if rows[name] == "" {
				t.Errorf("%s has no row for %s, which %s reads", settingsPage, name, file)
			}
		}
	}
	if len(found) < 10 {
		t.Errorf("found only %v", found)
	}
}

// evaluate computes a constant expression of Go, such as "5 * time.Second", or a number with a unit, such as "5 s".
func evaluate(t *testing.T, text string) constant.Value {
	t.Helper()
	units := strings.NewReplacer("time.Second", "1e9", "time.Minute", "60e9", " s", "*1e9", " min", "*60e9", " MiB", "<<20")
	result, err := types.Eval(token.NewFileSet(), nil, token.NoPos, units.Replace(text))
	if err != nil || result.Value == nil {
		t.Fatalf("%q is no constant: %v", text, err)
	}
	return result.Value
}

func TestSettingsHasTheDefaultsOfTheCode(t *testing.T) {
	t.Parallel()
	named := func(name string) string { return `(?m)\b` + name + ` += ([^/\n]+)` }
	meshField := func(name string) string { return `completeField\("` + name + `", &c\.\w+, ([^,]+),` }
	const meshConfig = "internal/tcpmesh/config.go"

	rows := settingsRows(t)
	for _, tt := range []struct{ row, file, pattern string }{
		{"cluster.WithRemoveGrace", "cluster.go", named("defaultRemoveGrace")},
		{"cluster.WithHintTTL", "cluster.go", named("defaultHintTTL")},
		{"cluster.WithConnectTimeout", "cluster.go", named("defaultConnectTimeout")},

		{"Heartbeat", meshConfig, meshField("Heartbeat")},
		{"DownAfter", meshConfig, named("DefaultDownAfter")},
		{"HandshakeTimeout", meshConfig, meshField("HandshakeTimeout")},
		{"MaxPeers", meshConfig, meshField("MaxPeers")},
		{"MaxMessage", "internal/tcpmesh/wire/frame.go", named("MaxData")},
		{"ReceiveQueue", "internal/tcpmesh/flow.go", named("defaultWindow")},
		{"ReceiveLarge", meshConfig, meshField("ReceiveLarge")},
		{"MaxRequests", meshConfig, meshField("MaxRequests")},

		{"dns.Strategy.Interval", "strategy/dns/dns.go", named("defaultInterval")},
		{"hostsfile.Strategy.Interval", "strategy/hostsfile/hostsfile.go", named("defaultInterval")},
		{"local.Strategy.Interval", "strategy/local/local.go", named("defaultInterval")},
		{"gossip.Strategy.Interval", "strategy/gossip/gossip.go", named("defaultInterval")},
		{"sqltable.Strategy.Interval", "strategy/sqltable/sqltable.go", named("defaultInterval")},
		{"rancher.Strategy.Interval", "strategy/rancher/rancher.go", named("defaultInterval")},
		{"kubernetes.Strategy.Relist", "strategy/kubernetes/kubernetes.go", named("defaultRelist")},
		{"cluster.Topology.ListInterval", "internal/ownconn/ownconn.go", named("defaultInterval")},

		{"cluster.Singleton.MinMembers", "members.go", `max\(singleton\.MinMembers, (\d+)\)`},
		{"keyed.Options.FailoverDelay", "keyed/options.go", named("defaultFailoverDelay")},
		{"keyed.Options.MaxAge", "keyed/options.go", named("defaultMaxAge")},

		{"The interval between dials of an unreachable", "internal/plan/backoff.go", named("minRetryInterval")},
		{"The longest interval between dials", "internal/async/timing/timing.go", named("MaxBackoff")},
		{"The longest wait before a node starts alone", "internal/async/timing/timing.go", named("CacheTimeout")},
		{"The timeout of a polled lookup", "strategy/poll.go", named("minTimeout")},
		{"The pause of a singleton", "internal/contract/snapshot.go", named("MinTakeoverDelay")},
		{"The wait of a routed request", "web/router.go", named("defaultOwnerTimeout")},
		{"The time for handlers to finish", "web/serve.go", named("defaultStopTimeout")},
	} {
		t.Run(tt.row, func(t *testing.T) {
			documented := rows[tt.row]
			for row, byDefault := range rows {
				if strings.HasPrefix(row, tt.row+" ") || strings.HasPrefix(row, tt.row+",") {
					documented = byDefault // tt.row is the beginning of a description
				}
			}

			inCode := matches(t, tt.file, tt.pattern)[0]
			if !constant.Compare(evaluate(t, documented), token.EQL, evaluate(t, inCode)) {
				t.Errorf("%s says %s, but %s says %s", settingsPage, documented, tt.file, inCode)
			}
		})
	}
}

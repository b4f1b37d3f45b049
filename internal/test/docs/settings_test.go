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
		isField := regexp.MustCompile(`^(mesh\.Config|web\.Options|keyed\.Options|presence\.Options)\.`).MatchString(name)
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
	variable := regexp.MustCompile(`"(CLUSTER_[A-Z0-9_]+)"|(?:Getenv\(|LookupEnv\(|\benv\w+ += )"(\w+)"`)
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

// defaultsOfTheCode returns a constant expression for each default that is a number or a boolean. The keys are the names
// in settings.md, or the beginnings of its descriptions.
func defaultsOfTheCode(t *testing.T) map[string]string {
	t.Helper()
	const meshConfig = "transport/mesh/config.go"
	find := func(file, pattern string) string { return matches(t, file, pattern)[0] }
	named := func(file, name string) string { return find(file, `(?m)\b`+name+` += ([^/\n]+)`) }
	meshField := func(name string) string { return find(meshConfig, `completeField\("`+name+`", &c\.\w+, ([^,]+),`) }

	downAfter := named("internal/contract/mesh.go", "DefaultDownAfter")
	stop := named("internal/members/leave.go", "singletonStopTimeout") + "+" + named("stop.go", "stopTimeout")
	handover := downAfter + "+" + named("keyed/internal/stores/stores.go", "handoverTimeout")

	return map[string]string{
		"CLUSTER_BIND": named("transport/mesh/config.go", "Port"),

		"cluster.WithRemoveGrace":    named("cluster.go", "defaultRemoveGrace"),
		"cluster.WithHintTTL":        named("cluster.go", "defaultHintTTL"),
		"cluster.WithConnectTimeout": named("cluster.go", "defaultConnectTimeout"),

		"Heartbeat":        meshField("Heartbeat"),
		"DownAfter":        downAfter,
		"HandshakeTimeout": meshField("HandshakeTimeout"),
		"MaxPeers":         meshField("MaxPeers"),
		"MaxMessage":       named("transport/mesh/internal/wire/frame.go", "MaxData"),
		"ReceiveQueue":     named("transport/mesh/flow.go", "defaultWindow"),
		"ReceiveLarge":     meshField("ReceiveLarge"),
		"MaxRequests":      meshField("MaxRequests"),

		"dns.Strategy.Interval":         named("strategy/dns/dns.go", "defaultInterval"),
		"hostsfile.Strategy.Interval":   named("strategy/hostsfile/hostsfile.go", "defaultInterval"),
		"local.Strategy.Interval":       named("strategy/local/local.go", "defaultInterval"),
		"gossip.Strategy.Interval":      named("strategy/gossip/gossip.go", "defaultInterval"),
		"sqltable.Strategy.Interval":    named("strategy/sqltable/sqltable.go", "defaultInterval"),
		"rancher.Strategy.Interval":     named("strategy/rancher/rancher.go", "defaultInterval"),
		"kubernetes.Strategy.Relist":    named("strategy/kubernetes/kubernetes.go", "defaultRelist"),
		"cluster.Topology.ListInterval": named("internal/ownconn/ownconn.go", "defaultInterval"),

		"cluster.Singleton.MinMembers": find("members.go", `max\(singleton\.MinMembers, (\d+)\)`),
		"keyed.Options.FailoverDelay":  named("keyed/options.go", "defaultFailoverDelay"),
		"keyed.Options.MaxAge":         named("keyed/options.go", "defaultMaxAge"),

		"The interval between dials of an unreachable": named("internal/plan/backoff.go", "minRetryInterval"),
		"The longest interval between dials":           named("internal/async/timing.go", "MaxBackoff"),
		"The longest wait before a node starts alone":  named("internal/async/timing.go", "CacheTimeout"),
		"The timeout of a polled lookup":               named("strategy/poll.go", "minTimeout"),
		"The pause of a singleton":                     named("internal/contract/snapshot.go", "MinTakeoverDelay"),
		"The time that a lost peer's users":            named("presence/peers.go", "outageLinger"),
		"The time that a long request stays":           named("web/moved.go", "maxForwarderDelay"),
		"The wait of a routed request":                 named("web/router.go", "defaultOwnerTimeout"),
		"The time for handlers to finish":              named("web/serve.go", "defaultStopTimeout"),
		"The longest `Stop`, if something is stuck":    stop,
		"The longest `Stop` with package `keyed`":      stop + "+" + handover,
		"The longest `Shutdown`":                       named("stop.go", "shutdownGrace"),

		// These have no constant. They come from the option's comment, and from the limit of a test on real sockets.
		"CLUSTER_BOOTSTRAP_EXPECT": find("cluster.go", `CLUSTER_BOOTSTRAP_EXPECT, or (\d+) if`),
		"Noticing a silent host":   find("internal/test/e2e/liveness/liveness_test.go", `if last > (\S+) {`),

		// The code uses these fields as they are, so their defaults are their zero values.
		"Insecure":                    "false",
		"cluster.Singleton.Rebalance": "false",
		"presence.Options.Linger":     "0",
		"web.Options.Delay":           "0",
	}
}

func TestSettingsHasTheDefaultsOfTheCode(t *testing.T) {
	t.Parallel()
	compare := func(what, documented, inCode string) {
		if !constant.Compare(evaluate(t, documented), token.EQL, evaluate(t, inCode)) {
			t.Errorf("%s says %s for %q, but the code says %s", settingsPage, documented, what, inCode)
		}
	}

	unchecked := map[string]string{}
	value := regexp.MustCompile(`\d.*\b|true|false`) // such as "1 s" in "until its context ends, plus 1 s"
	for row, byDefault := range settingsRows(t) {
		if !strings.HasPrefix(row, "`") && value.MatchString(byDefault) { // a name is also there without its quotes
			unchecked[row] = value.FindString(byDefault)
		}
	}

	for name, inCode := range defaultsOfTheCode(t) {
		found := false
		for row, documented := range unchecked {
			if row == name || strings.HasPrefix(row, name+" ") || strings.HasPrefix(row, name+",") {
				compare(row, documented, inCode)
				delete(unchecked, row)
				found = true
			}
		}
		if !found {
			t.Errorf("%s has no default for %q; want %s", settingsPage, name, inCode)
		}
	}
	for row, documented := range unchecked {
		t.Errorf("%s says %s for %q, but nothing checks that; add it to defaultsOfTheCode", settingsPage, documented, row)
	}

	compare("WithHintTTL for cluster.Watch",
		matches(t, settingsPage, `stays in the list, and the default is (\d+ min)`)[0],
		matches(t, "cluster.go", `\[\]Option\{WithHintTTL\(([^)]+)\)`)[0])
}

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// Readers mix the guide's chart with the example's manifests and scripts, so both must use the same names and settings.
func TestExampleAgreesWithTheGuide(t *testing.T) {
	var example []string
	for _, name := range []string{"rbac", "service", "deployment"} {
		example = append(example, lines(testutil.Read(t, "examples/kubernetes/manifests/"+name+".yaml"))...)
	}

	// The example has other ways to say these. It reads its strategy from a URL, for instance.
	differs := []string{
		"namespace: $(POD_NAMESPACE)", "automountServiceAccountToken: true", "- name: web", "port: 8080",
		"- name: PEER_SERVICE", "value: web-nodes",
	}
	render := strings.NewReplacer("{{ .Release.Name }}", "web", "{{ .Release.Namespace }}", "$(POD_NAMESPACE)")
	const yaml = "(?s)```yaml\n(.*?)```"
	leaseRule := testutil.FindAll(t, "layers/docs/two-nodes.md", yaml)[0] // the second one is a narrower alternative
	for _, block := range append(testutil.FindAll(t, "docs/kubernetes.md", yaml), leaseRule) {
		for _, line := range lines(render.Replace(block)) {
			if !slices.Contains(example, line) && !slices.Contains(differs, line) {
				t.Errorf("the example's manifests lack the guide's %q", line)
			}
		}
	}
}

// lines returns the lines of a YAML document without their indentation and comments.
func lines(yaml string) (all []string) {
	for line := range strings.Lines(yaml) {
		line, _, _ = strings.Cut(line, "#")
		all = append(all, strings.TrimSpace(line))
	}
	return all
}

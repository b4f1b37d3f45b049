package main

import (
	"os"
	"testing"
)

func TestScaleUpdateMerges(t *testing.T) {
	dir := t.TempDir()
	f := scaleFiles{dir + "/scale.json", dir + "/scale.svg", dir + "/doc.go"}
	must(t, os.WriteFile(f.doc, []byte("// Before.\n//\ttransport nodes\n// After.\n"), 0o600))
	must(t, f.update([]scaleRow{{Transport: scaleMemberlist, Nodes: 10, Form: 123}, {Transport: scaleMesh, Nodes: 10, Heal: 1}}))
	must(t, f.update([]scaleRow{{Transport: scaleMesh, Nodes: 10, Heal: 2}}))
	const want = `// Before.
//	transport   nodes  memory  CPU     sent    form   notice  heal
//	mesh        10     0 MB    0 ms/s  0 kB/s  0 s    0 s     2 s
//	memberlist  10     0 MB    0 ms/s  0 kB/s  123 s  0 s     never
// After.
`
	if got, err := os.ReadFile(f.doc); err != nil || string(got) != want {
		t.Errorf("got\n%s%v; want\n%s", got, err, want)
	}
}

package demo

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/libcluster-go/cluster"
)

func unstyled(_, text string) string { return text }

// meshOf returns a full mesh.
func meshOf(n int) []*process {
	nodes := make([]*process, n)
	for i := range nodes {
		nodes[i] = &process{
			name: fmt.Sprintf("node-%d", i+1), node: cluster.Node(fmt.Sprintf("127.0.0.1:%d", 10000+i)),
			pid: 1000 + i, state: started,
		}
	}
	for _, p := range nodes {
		for _, o := range nodes {
			if o != p {
				p.links = append(p.links, o.node)
			}
		}
	}
	return nodes
}

func TestPictureFits(t *testing.T) {
	tests := []struct {
		name                 string
		nodes, width, height int
		want                 string // in the first line of the picture
	}{
		{name: "five", nodes: 5, width: 80, height: 24, want: "  node-1   · ● ● ● ●  pid 1000"},
		{name: "no room for the pid", nodes: 5, width: 24, height: 24, want: "  node-1   · ● ● ● ●"},
		{name: "no room for gaps", nodes: 5, width: 18, height: 24, want: "  node-1  ·●●●●"},
		{name: "twenty in a usual terminal", nodes: 20, width: 80, height: 24, want: "  ⣮⡻"},
		{name: "twenty in a high one", nodes: 20, width: 80, height: 40, want: "  node-1   · ● ●"},
		{name: "fifty in a usual terminal", nodes: 50, width: 80, height: 24, want: "  ⣮⡻"},
		{name: "fifty in a large one", nodes: 50, width: 130, height: 70, want: "  node-1   · ● ●"},
		{name: "fifty in a narrow one", nodes: 50, width: 30, height: 70, want: "  ⣮⡻"},
		{name: "no room for a picture", nodes: 50, width: 80, height: 10, want: "  1225 of 1225 pairs"},
		{name: "no room for anything", nodes: 50, width: 10, height: 10, want: ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			lines := picture(meshOf(tt.nodes), unstyled, tt.width, tt.height)
			if len(lines) >= tt.height {
				t.Errorf("%d lines, with a height of %d", len(lines), tt.height)
			}
			for _, l := range lines {
				if n := utf8.RuneCountInString(l); n > tt.width {
					t.Errorf("%d characters, more than %d: %s", n, tt.width, l)
				}
			}
			if got := strings.Join(lines, "\n"); !strings.HasPrefix(strings.TrimPrefix(got, "\n"), tt.want) || got != "" && tt.want == "" {
				t.Errorf("the picture doesn't begin with %q:\n%s", tt.want, got)
			}
		})
	}
}

func TestPictureShowsALoss(t *testing.T) {
	nodes := meshOf(3)
	nodes[1].state, nodes[1].links = killed, nil
	nodes[0].links = []cluster.Node{nodes[2].node} // it has noticed
	want := []string{
		"",
		"  node-1   · ✗ ●  pid 1000",
		"  node-2   ✗ · ✗  killed",
		"  node-3   ● ● ·  pid 1002",
		"  1 of 3 pairs",
	}
	if got := picture(nodes, unstyled, 80, 24); strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// A file replaces the terminal, so that the test can read the escape sequences.
func TestScreenDrawsInPlace(t *testing.T) {
	out, err := os.Create(t.TempDir() + "/out")
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	s := &screen{out: out, live: true, picture: func(int, int) []string { return []string{"a", "b"} }}
	s.print("one")
	s.draw() // nothing has changed
	s.changed = true
	s.draw()
	s.clear()
	s.print("two")
	got, err := os.ReadFile(out.Name())
	if err != nil {
		t.Fatal(err)
	}
	const picture = "a\x1b[K\nb\x1b[K\n\x1b[J"
	want := "\rone\x1b[K\n" + picture + "\r\x1b[2A" + picture + "\r\x1b[2A\x1b[J" + "\rtwo\x1b[K\n\x1b[J"
	if string(got) != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestStepsWaitForEveryNode(t *testing.T) {
	d := &demo{nodes: meshOf(3)}
	if !d.fullMesh() {
		t.Error("all nodes are linked, but the mesh isn't full")
	}

	victim := d.nodes[1]
	d.nodes[0].links = []cluster.Node{d.nodes[2].node}
	if d.fullMesh() {
		t.Error("the mesh is full, although one end of a link is missing")
	}

	update{from: victim, exited: true}.apply()
	if d.gone(victim) {
		t.Error("the node is gone, although only one of two others has noticed")
	}

	d.nodes[2].links = []cluster.Node{d.nodes[0].node}
	if !d.gone(victim) {
		t.Error("all have noticed, but the node isn't gone")
	}
}

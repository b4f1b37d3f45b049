//go:build processes && unix

package main

import (
	"bytes"
	"errors"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

func TestInterrupt(t *testing.T) {
	tests := []struct {
		name, args, upTo, last string
		signal                 os.Signal
		code                   int
	}{
		{name: "in the middle", args: "-nodes 20", upTo: "→ .*20 nodes", last: "quickstart: interrupted", signal: os.Interrupt, code: 130},
		{name: "while it stays", args: "-nodes 3 -stay", upTo: "Ctrl-C", last: "time to heal", signal: os.Interrupt, code: 0},
		{
			name: "a hangup in the middle", args: "-nodes 20", upTo: "→ .*20 nodes", last: "quickstart: interrupted",
			signal: syscall.SIGHUP, code: 130,
		},
		{name: "a hangup while it stays", args: "-nodes 3 -stay", upTo: "Ctrl-C", last: "time to heal", signal: syscall.SIGHUP, code: 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if tt.signal == syscall.SIGHUP && signal.Ignored(syscall.SIGHUP) {
				t.Skip("SIGHUP is ignored, as under nohup")
			}
			r := startProgram(t, tt.args)
			r.await(t, tt.upTo)
			if err := r.cmd.Process.Signal(tt.signal); err != nil {
				t.Fatal(err)
			}
			r.await(t, tt.last)
			if code := r.end(t); code != tt.code {
				t.Errorf("exit code %d, want %d", code, tt.code)
			}
			isEmpty(t, r.temp)
		})
	}
}

// TestBrokenPipe imitates `quickstart | head` after head has exited.
func TestBrokenPipe(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	cmd, temp := program(t, "-nodes 3")
	var errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = w, &errs
	_ = cmd.Run() // the exit code is enough
	if code := cmd.ProcessState.ExitCode(); code != 1 || !strings.Contains(errs.String(), "broken pipe") {
		t.Errorf("exit code %d, stderr %q; want 1, with a broken pipe", code, &errs)
	}
	isEmpty(t, temp)
}

// pidOf returns a node's process ID from the list that -stay prints.
func (r *running) pidOf(t *testing.T, node string) int {
	t.Helper()
	pid, err := strconv.Atoi(r.await(t, node+` .* pid (\d+)`)[1])
	if err != nil {
		t.Fatal(err)
	}
	return pid
}

func TestStayRestartsKilledNodes(t *testing.T) {
	tests := []struct {
		name    string
		victims []string
	}{
		{"one", []string{"node-1"}},
		{"two at once", []string{"node-1", "node-2"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := startProgram(t, "-nodes 3 -stay")
			var pids []int
			r.await(t, "✔ .*healed") // after the staged restart
			for _, victim := range tt.victims {
				pids = append(pids, r.pidOf(t, victim))
			}
			r.await(t, "Ctrl-C")
			for _, pid := range pids {
				if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
					t.Fatal(err)
				}
			}
			for range pids { // in any order
				victim := r.await(t, `(node-\d) .*signal: killed`)[1]
				r.await(t, "→ .*"+victim)
			}
			r.await(t, "✔ .*healed")
			if err := r.cmd.Process.Signal(os.Interrupt); err != nil {
				t.Fatal(err)
			}
			if code := r.end(t); code != 0 {
				t.Errorf("exit code %d", code)
			}
		})
	}
}

// A frozen node can't stop by itself, so the quickstart has to kill it.
func TestInterruptWithAFrozenNode(t *testing.T) {
	r := startProgram(t, "-nodes 3 -stay")
	r.await(t, "✔ .*healed") // after the staged restart
	stopped, killed := r.pidOf(t, "node-2"), r.pidOf(t, "node-3")
	r.await(t, "Ctrl-C")
	if err := errors.Join(syscall.Kill(stopped, syscall.SIGSTOP), syscall.Kill(killed, syscall.SIGKILL)); err != nil {
		t.Fatal(err)
	}
	r.await(t, "→ .*node-3")
	if err := r.cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if code := r.end(t); code != 0 {
		t.Errorf("exit code %d", code)
	}
	isEmpty(t, r.temp)
}

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// kindOlder is the mesh of the commit that -against names.
const kindOlder = "older build"

// A build is this program, compiled with the library of another commit.
type build struct{ commit, program string }

// buildOlder makes a build in dir. It needs the repository's history, and this package as
// the working directory.
func buildOlder(ctx context.Context, commit, dir string) (build, error) {
	b := build{commit: commit, program: filepath.Join(dir, "bench")}
	archive, tree, mod := filepath.Join(dir, "tree.tar"), filepath.Join(dir, "tree"), filepath.Join(dir, "go.mod")
	if err := os.Mkdir(tree, 0o700); err != nil {
		return build{}, err
	}
	for _, command := range [][]string{
		{"git", "-C", "../..", "archive", "-o", archive, commit},
		{"tar", "-xf", archive, "-C", tree},
		{"cp", "go.mod", "go.sum", dir},
		{"go", "mod", "edit", "-replace", "github.com/libcluster-go/cluster=" + tree, mod},
		{"go", "build", "-modfile", mod, "-mod=mod", "-tags", "older", "-o", b.program, "."},
	} {
		if err := system(ctx, command[0], command[1:]...); err != nil {
			return build{}, fmt.Errorf("-against %s: %w", commit, err)
		}
	}
	return b, nil
}

type programKey struct{}

// withProgram has the children that are started with the new context run another program,
// so that workloads needn't know which build they measure.
func withProgram(ctx context.Context, program string) context.Context {
	return context.WithValue(ctx, programKey{}, program)
}

// programOf returns the program that children run: this one by default.
func programOf(ctx context.Context) (string, error) {
	if program, ok := ctx.Value(programKey{}).(string); ok {
		return program, nil
	}
	return os.Executable()
}

//go:build linux

package install_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"
)

const (
	library    = "github.com/libcluster-go/cluster"
	repository = "../../../.."
)

// A user runs the go command outside of the repository.
type user struct {
	env     []string
	version string   // the release's version
	modules []string // the paths of the public modules
}

// newUser serves the public modules from a proxy in the file system.
func newUser(t *testing.T) *user {
	t.Helper()
	u := &user{}
	proxy := t.TempDir()
	for tag := range strings.FieldsSeq(u.run(t, repository, ".ci/release", "check")) {
		dir, version := path.Split(tag)
		m := module.Version{Path: path.Join(library, dir), Version: version}
		publish(t, proxy, m, filepath.Join(repository, dir))
		u.version = version
		u.modules = append(u.modules, m.Path)
	}

	u.isolate(t, "file://"+proxy)
	return u
}

// newGitUser redirects the library's URL to a repository in the file system, whose one commit has the working tree.
func newGitUser(t *testing.T) *user {
	t.Helper()
	u := &user{}
	origin := t.TempDir()
	u.run(t, repository, "env", "GIT_CONFIG_GLOBAL=/dev/null", "GIT_DIR="+origin, "sh", "-ec", `git init --bare
		git --work-tree=. add --all
		git --work-tree=. -c user.name=test -c user.email=test@example.com commit --message=test`)

	u.isolate(t)
	u.env = append(u.env, "GONOPROXY="+library, "GIT_ALLOW_PROTOCOL=file",
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+origin+".insteadOf", "GIT_CONFIG_VALUE_0=https://"+library)
	return u
}

// isolate gives the user a module cache of its own, so that the real one never holds a version that doesn't exist.
// The proxies are asked first.
func (u *user) isolate(t *testing.T, proxies ...string) {
	t.Helper()
	downloaded := u.run(t, ".", "go", "env", "GOMODCACHE") + "/cache/download"
	upstream := u.run(t, ".", "go", "env", "GOPROXY")
	u.env = []string{
		"GOPROXY=" + strings.Join(append(proxies, "file://"+downloaded, upstream), ","),
		"GONOSUMDB=" + library,
		"GOMODCACHE=" + t.TempDir(),
		// With -trimpath, the build cache works although the directories are new.
		"GOFLAGS=-modcacherw -trimpath -buildvcs=false",
		"CGO_ENABLED=0",
	}
}

// publish adds the module in dir to a proxy (https://go.dev/ref/mod#goproxy-protocol).
func publish(t *testing.T, proxy string, m module.Version, dir string) {
	t.Helper()
	var archive bytes.Buffer
	if err := zip.CreateFromDir(&archive, m, dir); err != nil {
		t.Fatal(err)
	}
	goMod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
	if err != nil {
		t.Fatal(err)
	}

	versions := filepath.Join(proxy, m.Path, "@v")
	write(t, versions, "list", m.Version+"\n")
	write(t, versions, m.Version+".info", fmt.Sprintf(`{"Version": %q}`, m.Version))
	write(t, versions, m.Version+".mod", string(goMod))
	write(t, versions, m.Version+".zip", archive.String())
}

// newModule returns the directory of a new module with one program and no requirements.
func (u *user) newModule(t *testing.T, source string) string {
	t.Helper()
	dir := t.TempDir()
	write(t, dir, "main.go", source)
	u.run(t, dir, "go", "mod", "init", "node")
	return dir
}

// run runs a command in dir and returns its output. The command must succeed.
func (u *user) run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), u.env...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func write(t *testing.T, dir, name, content string) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

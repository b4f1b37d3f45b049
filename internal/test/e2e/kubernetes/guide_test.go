//go:build linux

package kubernetes_test

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/readme"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/kubernetes/controlplane"
)

const guide, guideImage = "docs/kubernetes.md", "guide:latest"

// loadGuide gives the machine an image with the guide's program.
func loadGuide(t *testing.T, machine *controlplane.Machine) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "main.go")
	testutil.ReplaceFile(t, file, testutil.Find(t, guide, "(?s)```go\n(package main\n.*?)```"))
	machine.LoadProgram(guideImage, file)
}

// testGuide deploys the guide's program with the guide's templates. A good release must finish, and one with another
// cluster name must stall. Helm takes minutes to build, so the test fills in the templates itself.
func testGuide(a *app) {
	templates := testutil.FindAll(a, guide, "(?s)```yaml\n(.*?)```")
	deployment := "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\n" + strings.NewReplacer(
		"  template:\n", "  selector: {matchLabels: {cluster: web}}\n  template:\n",
		"      containers:\n        - name: web\n", "      serviceAccountName: web\n      containers:\n"+
			"        - name: web\n          image: "+guideImage+"\n          imagePullPolicy: Never\n",
	).Replace(templates[1])
	render := strings.NewReplacer("{{ .Release.Name }}", "web", "{{ .Release.Namespace }}", a.namespace)

	a.shell(testutil.Find(a, guide, readme.Commands("2. Create the secret")))
	a.shell("kubectl create serviceaccount web")
	a.shell("kubectl apply -f - <<'EOF'\n" + render.Replace(templates[0]+"---\n"+deployment) + "EOF")
	a.awaitPods(replicas)

	a.shell("kubectl rollout restart deployment/web; kubectl rollout status deployment/web")
	a.awaitPods(replicas)
	a.checkQuiet()

	old := a.podsInService()
	a.shell("kubectl set env deployment/web LIBCLUSTER_NAME=renamed")
	a.awaitStall(old, "LIBCLUSTER_NAME differs")
	until := time.Now().Add(stuckFor)
	a.awaitWhileServing(old, "the stall to last", func() bool { return time.Now().After(until) })
	if says := testutil.Find(a, guide, "`(refused [^`]+)`"); len(a.logged(says)) == 0 {
		a.Errorf("no pod has logged %q", says)
	}
}

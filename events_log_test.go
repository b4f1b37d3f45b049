package cluster_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestRule11_ACrashIsAWarningAndAStopIsNot(t *testing.T) {
	for want, end := range map[string]func(*clustertest.Cluster){
		"level=INFO … cause=left connected_for=": func(c *clustertest.Cluster) { _ = c.Stop(1) },
		"level=WARN … cause=lost connected_for=": func(c *clustertest.Cluster) { c.Crash(1) },
		"level=WARN … cause=lost reason=silent":  func(c *clustertest.Cluster) { c.PowerOff(1) },
	} {
		synctest.Test(t, func(t *testing.T) {
			var log testutil.Buffer
			end(clustertest.Start(t, 2, clustertest.Options{Mesh: mesh.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}}))
			time.Sleep(15 * time.Second)

			for line := range strings.Lines(log.String()) {
				if testutil.Has(line, want) && strings.Contains(line, "node=10.0.0.2") {
					return
				}
			}
			t.Errorf("no line has %q:\n%s", want, &log)
		})
	}
}

func TestRule11_ARolloutLogsNoWarning(t *testing.T) {
	t.Parallel()
	withDeployment(t, "three pods", func(d *deployment) {
		pods := []*instance{d.add(release{}), d.add(release{}), d.add(release{})}
		d.wantReady(time.Minute, pods...)
		for _, old := range pods[:3] {
			pods = append(pods, d.add(release{}))
			d.wantReady(time.Minute, pods[len(pods)-1])
			d.remove(old)
			d.publish()
		}
		time.Sleep(5 * time.Minute)

		for _, p := range pods {
			if log := p.log.String(); strings.Contains(log, warning) {
				d.Errorf("%s has warned:\n%s", p.host.IP(), log)
			}
		}
	})
}

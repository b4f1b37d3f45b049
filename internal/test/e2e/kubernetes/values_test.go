//go:build linux

package kubernetes_test

import (
	"fmt"
	"strings"
	"sync"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/readme"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// testValues applies the README's settings for values, and moves 50,000 of 1 kB within their memory limit.
func testValues(a *app) {
	a.deploy(valuesImage)
	a.shell(testutil.Find(a, manual, readme.Block("kubectl patch")))
	a.awaitPods(replicas)
	for _, pod := range a.pods() {
		if limit := pod.Spec.Containers[0].Resources.Limits.Memory().String(); limit != "384Mi" {
			a.Fatalf("%s has the memory limit %s, want 384Mi", pod.Name, limit)
		}
	}

	g := exposeGame(a)
	g.playInManyRooms(1)
	stop := g.startPlayers()
	a.shell("kubectl rollout restart deployment/web; kubectl rollout status deployment/web")

	a.shell("kubectl scale deployment web --replicas=6")
	a.awaitPods(6)
	g.playInManyRooms(2) // gives the new pods their shares, because those are the ones that will stop
	a.shell("kubectl scale deployment web --replicas=2")
	a.awaitPods(2)
	stop()

	a.shell("kubectl delete pods -l app=web")
	a.awaitPods(2)
	g.playInManyRooms(3)

	a.Logf("%d requests\n%s", g.moves.Load(), strings.Join(a.logged("peak memory"), ""))
	a.checkQuiet()
}

// playInManyRooms makes the given move in each of 50,000 rooms.
func (g *game) playInManyRooms(number int) {
	const clients, requests, roomsPerRequest = 20, 100, 25
	var playing sync.WaitGroup
	for c := range clients {
		client := g.client(true)
		playing.Go(func() {
			defer client.CloseIdleConnections()
			for r := 0; r < requests && !g.Failed(); r++ {
				var names []string
				for i := range roomsPerRequest {
					names = append(names, fmt.Sprint(c, "-", r, "-", i))
				}
				g.play(client, strings.Join(names, ","), number)
			}
		})
	}
	playing.Wait()
}

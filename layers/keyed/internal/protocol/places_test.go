package protocol

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// withKeepers returns the directory of node 0, whose members keep backups. It has heard of their machines.
func withKeepers(machines ...string) *Directory {
	d := NewDirectory(false, fixedDelay(time.Hour))
	d.EnableBackups(0, maxBatch, noLease)
	var all []transport.Member
	for i := range machines {
		all = append(all, transport.Member{Instance: strconv.Itoa(i), Identity: strconv.Itoa(i), Self: i == 0, Linked: true})
	}
	d.SetMembers(time.Time{}, Members{All: all})
	d.SetPlaces(machines[0], "")
	for instance, p := range d.remotes {
		i, _ := strconv.Atoi(instance)
		d.Hear(instance, &Backup{Stages: []uint64{p.hash, 0}, Machine: placeOf(machines[i])})
	}
	return d
}

// Both take about as long. A search of the whole ring for each node would take a hundred times as long on one machine.
func BenchmarkPlannedBuddy(b *testing.B) {
	for name, machine := range map[string]string{"one machine": "a", "no places": ""} {
		b.Run(name, func(b *testing.B) {
			d := withKeepers(slices.Repeat([]string{machine}, 3000)...)
			for b.Loop() {
				d.plannedBuddy()
			}
		})
	}
}

func TestNeighborsAreNamedOnlyToABuddyThatHasAPlace(t *testing.T) {
	d := withKeepers("a", "a", "", "", "")
	d.ChooseBuddy(time.Time{}, true)
	s := d.Streams()[0]
	send := func() *Backup {
		d.BeginBatch(s, 0)
		defer d.EndBatch(s, Message{}, 0, 0)
		return d.Batch(s).Backup
	}
	if head := send(); len(head.Witnesses) != 4 || len(head.Neighbors) > 0 {
		t.Errorf("a buddy without a place gets the witnesses %v and the neighbors %v", head.Witnesses, head.Neighbors)
	}

	d.Hear(s.To, &Backup{Stages: []uint64{d.remotes[s.To].hash, 0}, Zone: placeOf("b")})
	if d.ChooseBuddy(time.Time{}, true); d.Streams() != [2]*Stream{s} || !s.NeedsBatch() {
		t.Fatal("the buddy gets no batch after it has announced a place")
	}
	head := send()
	if !slices.Equal(head.Neighbors, []uint64{d.remotes["1"].hash}) {
		t.Errorf("a buddy with a place gets the neighbors %v", head.Neighbors)
	}

	for instance, p := range d.remotes {
		if got, want := p.CanRelay(Message{Op: OpBackup, Backup: head}), instance == "1" || instance == s.To; got != want {
			t.Errorf("node %s can relay the neighbors: %t; want %t", instance, got, want)
		}
	}
}

func TestNodeKeepsItsNeighborAsAWitnessIfItHasNoSpare(t *testing.T) {
	for machines, want := range map[string]int{"aabc": 0, "aabb": 1, "aabbc": 1, "aabcd": 1} {
		d := withKeepers(strings.Split(machines, "")...)
		d.ChooseBuddy(time.Time{}, true)
		if got := len(d.neighbors()); got != want {
			t.Errorf("on the machines %s, the first node does without %d neighbors; want %d", machines, got, want)
		}
	}
}

func TestLatestAnnouncedZoneCounts(t *testing.T) {
	d := withKeepers("a", "b")
	p := d.remotes["1"]
	for _, zone := range []string{"wrong", "right", ""} { // an older release drops the places when it relays the news
		d.Hear("1", &Backup{Stages: []uint64{p.hash, 0}, Zone: placeOf(zone)})
	}
	if want := (places{byMachine: placeOf("b"), byZone: placeOf("right")}); p.places != want {
		t.Errorf("the places are %v; want %v", p.places, want)
	}
}

func TestNeighborIsListedOnceItFetches(t *testing.T) {
	d := withKeepers("a", "a", "b", "c", "z")
	d.ChooseBuddy(time.Time{}, true)
	s, neighbor := d.Streams()[0], d.remotes["1"]
	isListed := func() bool {
		d.BeginBatch(s, 0)
		defer d.EndBatch(s, Message{}, 0, 0)
		return slices.Contains(d.Batch(s).Backup.Witnesses, neighbor.hash)
	}
	if isListed() {
		t.Error("the neighbor is listed before it has asked for a key")
	}

	get := Message{Op: OpGet, From: "1"}
	if _, err := d.Answer(get, 0); !errors.Is(err, errNoWitness) {
		t.Errorf("before the buddy knows of the neighbor, that gets %v; want %v", err, errNoWitness)
	}
	if !s.NeedsBatch() || !isListed() {
		t.Error("the buddy doesn't hear of the neighbor")
	}
	if _, err := d.Answer(get, 0); err != nil {
		t.Error(err)
	}
}

package kubernetes

import (
	"slices"
	"strings"
)

// A roster holds each pod of a namespace once, although several objects may name it. A change touches only
// the pods of the object that has changed, and only a pod that differs has its node made again. The cost depends on the
// size of the change, and not on that of the service.
type roster struct {
	objects map[string][]pod  // the pods that each API object names, by the object's name
	byID    map[string]*entry // each pod once, by its UID or address
	entries []*entry          // each pod once, in the order of first appearance
}

// An entry is a pod, merged from what all objects say about it.
type entry struct {
	pod

	// mentions is what each API object says about the pod. It is sorted by the objects' names, so that the order of
	// events doesn't matter.
	mentions []mention
	resolved *resolved // caches the pod's node; nil until an answer needs it
}

// A mention is what one API object, such as an EndpointSlice, says about a pod.
type mention struct {
	object string
	pod    *pod
}

func newRoster() roster { return roster{objects: map[string][]pod{}, byID: map[string]*entry{}} }

// set replaces the pods that an API object names, and reports whether that is a change.
func (r *roster) set(object string, pods []pod) bool {
	before, known := r.objects[object]
	if known && slices.Equal(before, pods) {
		return false
	}
	r.objects[object] = pods

	for _, p := range before {
		e := r.byID[p.id]
		e.mentions = slices.DeleteFunc(e.mentions, func(m mention) bool { return m.object == object })
	}
	for i := range pods {
		r.mention(object, &pods[i])
	}
	for _, p := range pods {
		r.byID[p.id].merge()
	}
	for _, p := range before {
		r.review(p.id)
	}
	return true
}

// delete removes an API object and what it says about pods, and reports whether it was known.
func (r *roster) delete(object string) bool {
	_, known := r.objects[object]
	r.set(object, nil)
	delete(r.objects, object)
	return known
}

// mentions counts the pods that the API objects name. A pod in several objects counts once for each.
func (r *roster) mentions() (n int) {
	for _, pods := range r.objects {
		n += len(pods)
	}
	return n
}

func (r *roster) mention(object string, p *pod) {
	e := r.byID[p.id]
	if e == nil {
		e = &entry{}
		r.byID[p.id], r.entries = e, append(r.entries, e)
	}
	e.mentions = append(e.mentions, mention{object, p})
	slices.SortStableFunc(e.mentions, func(a, b mention) int { return strings.Compare(a.object, b.object) })
}

// review updates a pod that an API object may have stopped naming, and removes it if no object names it any more.
func (r *roster) review(id string) {
	switch e := r.byID[id]; {
	case e == nil: // the object named it twice
	case len(e.mentions) > 0:
		e.merge()
	default:
		delete(r.byID, id)
		i := slices.Index(r.entries, e)
		r.entries = slices.Delete(r.entries, i, i+1)
	}
}

func (e *entry) merge() {
	merged := *e.mentions[0].pod
	for _, m := range e.mentions[1:] {
		merged = merged.merge(*m.pod)
	}
	if merged != e.pod {
		e.pod, e.resolved = merged, nil
	}
}

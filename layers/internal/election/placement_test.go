package election

import (
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// parseGroup reads one singleton from each word, which has a letter for each of the members a, b, c and so on:
//
//	R  runs it, with Rebalance    .  is a candidate      s  leaves it to the others
//	P  runs it, without           -  doesn't offer it    x  is a candidate, but not ready
//
// A word with ! is an orphaned singleton, and +bc gives b and c a priority of 1. Earlier members have higher scores,
// and later singletons have lower hashes.
func parseGroup(text string) (group []*placement, current loads) {
	stages := map[rune]linkapi.Stage{
		'R': linkapi.Running, 'P': linkapi.Running, '.': linkapi.Candidate, 'x': linkapi.Candidate, 's': linkapi.Offering,
	}
	for word := range strings.FieldsSeq(text) {
		p := &placement{
			key: uint64(100 - len(group)), orphaned: strings.Contains(word, "!"), rebalance: strings.Contains(word, "R"),
		}
		letters, preferred, _ := strings.Cut(strings.ReplaceAll(word, "!", ""), "+")
		if current == nil {
			current = make(loads, len(letters))
		}
		for i, letter := range letters {
			stage, offers := stages[letter]
			c := contender{
				instance: string(rune('a' + i)), index: uint16(i), score: uint64(100 - i), stage: stage, ready: letter != 'x',
			}
			c.priority = uint8(strings.Count(preferred, c.instance))
			if offers {
				p.contenders = append(p.contenders, c)
				current[i] += strings.Count("RP", string(letter))
			}
		}
		group = append(group, p)
	}
	return group, current
}

func TestPlace(t *testing.T) {
	for name, tt := range map[string]struct{ group, want string }{
		"the score decides between equal loads":        {"...", "a"},
		"free singletons are dealt in turn":            {"... ... ... ...", "a b c a"},
		"an empty member gets all, up to the level":    {"P.. P.. .P. .P. ... ... ...", "a a b b c c a"},
		"singletons without Rebalance count too":       {"P-- ...", "a b"},
		"only a ready candidate gets a free singleton": {"xs. xs-", "c "},
		"after a crash, the score decides alone":       {"P.. ...! ...!", "a a a"},

		"a lone singleton stays":                           {"..R", "c"},
		"a difference of one stays":                        {"R. R. .R", "a a b"},
		"a singleton without Rebalance stays":              {"P. P. P.", "a a a"},
		"the lowest hashes move":                           {"R. R. R. R.", "a a b b"},
		"only as many members give as must":                {"R... R... .R.. .R.. ..R. ..R.", "a d b b c c"},
		"the fullest member gives first":                   {"R.. R.. R.. R.. .R. .R.", "a a c c b b"},
		"free singletons fill the gap first":               {"R. R. .. ..", "a a b b"},
		"a member that can't give blocks nobody":           {"P.. P.. P.. P.. P.. .R. .R.", "a a a a a b c"},
		"a singleton that only its leader offers stays":    {"R. R- R-", "b a a"},
		"no other singleton is tried on a sick member":     {"R. R. Rs Rs", "a a a a"},
		"no singleton moves to a member that is not ready": {"Rx Rx", "a a"},

		"priority comes before load and score":          {".P. .P. ...+b", "b b b"},
		"the load decides between equal priority":       {"...+bc ...+bc ...+bc", "b c b"},
		"priority counts after a crash":                 {"...!+c", "c"},
		"a singleton moves to a higher priority":        {"P.+b .P .P", "b b b"},
		"a singleton doesn't wait for a preferred node": {".s+b Px+b", "a a"},
		"Rebalance never lowers the priority":           {"R.+a R.+a R.+a", "a a a"},
		"Rebalance spreads over equal priority":         {"R..+ac R..+ac", "a c"},
		"a sick preferred node blocks nobody":           {"Rs.+b Rs.+b", "a c"},
		"Rebalance doesn't count on other moves":        {"P-.+c P-.+c .R- .R-", "c c b b"},
	} {
		group, current := parseGroup(tt.group)
		place(group, current)

		targets := make([]string, len(group))
		for i, p := range group {
			if p.target != nil {
				targets[i] = p.target.instance
			}
		}
		if got := strings.Join(targets, " "); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

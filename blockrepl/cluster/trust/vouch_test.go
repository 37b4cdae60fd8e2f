package trust

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestStartedServerAsksOtherPeersAboutAPeer(t *testing.T) {
	const soon = 300 * time.Millisecond
	for name, c := range map[string]struct {
		others, refusing string
		linked           time.Duration // when the links to the others come up
		refused          bool
		takes            time.Duration
	}{
		"the other knows of a revocation": {"c", "c", soon, true, soon},
		"the other has no objection":      {"c", "", soon, false, soon},
		"one of two has missed it too":    {"cd", "d", 0, true, 0},
		"one of three lies":               {"cde", "d", 0, false, 0},
		"the other is down":               {"c", "c", time.Hour, false, vouchWait},
		"there is no other":               {"", "", time.Hour, false, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			g, _ := newGuard(t)
			synctest.Wait()
			began, cert := time.Now(), issued("server", "b", -time.Hour)
			g.opt.PeerTimeout = 2 * time.Second
			g.opt.Peers = func() (list directory.View) {
				for _, id := range c.others {
					list = append(list, seen(record.MustServerID(string(id)), time.Since(began) >= c.linked))
				}
				return slices.Insert(list, len(list)/2, seen(b, true))
			}
			g.opt.Relay = answering(refusesRoute, func(id record.ServerID) bool { return strings.Contains(c.refusing, id.String()) })
			for range 2 {
				if err := g.Vouch(t.Context(), b, cert, "/any"); (err != nil) != c.refused || time.Since(began) != c.takes {
					t.Errorf("%s: got %v after %v", name, err, time.Since(began))
				}
			}
		})
	}
}

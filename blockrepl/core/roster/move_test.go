package roster

import (
	"fmt"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func nth(i int) Server {
	return Server{record.MustServerID(string(rune('a' + i))), record.Incarnation{1}}
}

// Plays a move for 3 to 6 members, each of them the one to leave, with every set of servers down.
func TestMoveNeverWeakensAVolume(t *testing.T) {
	for n := 3; n <= 6; n++ {
		for down := 0; down < 1<<n; down += 2 { // the master is up
			for _, last := range []Role{Copy, Witness} {
				r, up := Roster{Epoch: record.Epoch{Counter: 1, Server: nth(0).ID}, Number: 1}, []Server{nth(n)}
				for i := range n {
					if r = r.Admit(nth(i)); down>>i&1 == 0 {
						up = append(up, nth(i))
					} else {
						r = r.Drop(nth(i).ID, false)
					}
				}
				for from := 1; from < n; from++ {
					playMove(t, r.Appoint(nth(n-1).ID, last), nth(from), nth(n), up)
				}
			}
		}
	}
}

func playMove(t *testing.T, first Roster, from, to Server, up []Server) {
	if !first.hasMajority(up) {
		return
	}
	r, ok := first.Start(Move{from.ID, to.ID, Heal})
	for before := first; ok; {
		if len(r.InSync) < len(first.InSync) || r.Count(Copy) < first.Count(Copy) {
			t.Fatalf("fewer copies: %+v after %+v", r, first)
		}
		if !r.hasMajority(minus(up, []Server{to})) {
			t.Fatalf("the majority depends on the new member: %+v, up are %v", r, IDs(up))
		}
		if len(minus(r.Voters(), before.Voters()))+len(minus(before.Voters(), r.Voters())) > 1 {
			t.Fatalf("two voters change at once: %+v after %+v", r, before)
		}
		if before = r; r.Move.Cause == 0 {
			break
		}
		r, ok = r.Advance(to, up)
	}
	if want := !slices.Contains(up, from) || within(first.Voters(), up); ok != want || ok && !slices.Contains(r.Evicted, from.ID) {
		t.Fatalf("completed: %v, want %v: %+v, up are %v", ok, want, r, IDs(up))
	}
}

func TestOnlyACopyOutOfSyncSwapsWithTheWitness(t *testing.T) {
	c, w := nth(1), nth(2)
	whole := Roster{Number: 1}.Admit(nth(0)).Admit(c).With(Member{w, Witness, true})
	if r, ok := whole.Start(Move{c.ID, w.ID, Heal}); ok {
		t.Errorf("a copy in sync became the witness: %+v", r)
	}
	r, ok := whole.Drop(c.ID, false).Start(Move{c.ID, w.ID, Heal})
	if want := []Member{{nth(0), Copy, true}, {c, Witness, true}, {w, Copy, true}}; !ok || !slices.Equal(r.Members, want) || r.Move != (Move{}) {
		t.Errorf("got %+v, %v; want the members %+v and no move", r, ok, want)
	}
}

func TestListOfEvictedServersIsBounded(t *testing.T) {
	var moved Roster
	for i := range 2 * EvictedMax {
		moved = moved.evict(record.MustServerID(fmt.Sprint("s", i)))
	}
	if len(moved.Evicted) != EvictedMax {
		t.Errorf("%d servers are listed, want %d", len(moved.Evicted), EvictedMax)
	}
}

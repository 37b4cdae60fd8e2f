package roster

import (
	"reflect"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A roster is copied by copying the struct, so that no edit may change the one that it begins with.
func TestEditsDoNotModifyTheOriginalRoster(t *testing.T) {
	server := func(id string) Server { return Server{ID: record.MustServerID(id)} }
	a, b, c := server("a"), server("b"), server("c")
	make3 := func() Roster {
		return Roster{Members: []Member{{a, Copy, true}, {b, Copy, true}, {c, Witness, true}}, InSync: append(make([]Server, 0, 8), a, b)}
	}
	for name, edit := range map[string]func(Roster) Roster{
		"drop":           func(r Roster) Roster { return r.Drop(a.ID, false) },
		"drop and vote":  func(r Roster) Roster { return r.Drop(a.ID, true) },
		"admit":          func(r Roster) Roster { return r.Drop(a.ID, false).Admit(a) },
		"remove":         func(r Roster) Roster { return r.Appoint(b.ID, 0) },
		"make a witness": func(r Roster) Roster { return r.Appoint(b.ID, Witness) },
		"add":            func(r Roster) Roster { return r.Appoint(record.MustServerID("aa"), Copy) },
	} {
		was := make3()
		next := edit(was)
		if !reflect.DeepEqual(was, make3()) {
			t.Errorf("%s changes the roster before: %+v", name, was)
		}
		if !slices.IsSortedFunc(next.Members, func(x, y Member) int { return x.ID.Compare(y.ID) }) || !slices.IsSortedFunc(next.InSync, func(x, y Server) int { return x.ID.Compare(y.ID) }) {
			t.Errorf("%s leaves the servers out of order: %+v", name, next)
		}
		for _, s := range next.InSync {
			if m, _ := next.Member(s.ID); m.Role != Copy || !m.Votes {
				t.Errorf("%s has %v in sync, which is %+v", name, s.ID, m)
			}
		}
	}
}

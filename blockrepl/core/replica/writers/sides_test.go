package writers

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// The sides agree up to number 10. a is on this side, b on the other.
func TestClientStaysOnTheSideWhereItWroteLast(t *testing.T) {
	a, b := record.MustServerID("a"), record.MustServerID("b")
	at := func(gen record.Seq, server record.ServerID, token uint64, attached bool) *Entry {
		return &Entry{Identity: "db", Gen: gen, Server: server, Token: token, Attached: attached}
	}
	for _, c := range []struct {
		name           string
		ours, theirs   *Entry
		received, want bool
	}{
		{"nobody knows it", nil, nil, true, false},
		{"it attached there since", nil, at(12, b, 0, true), true, true},
		{"it attached there since, and left again", at(3, a, 0, false), at(12, b, 0, false), true, true},
		{"it attached here since", at(12, a, 0, true), at(3, b, 0, true), true, false},
		{"it was there when the sides parted, and stayed", at(3, b, 0, true), at(3, b, 0, true), true, true},
		{"it was there, and left since", at(3, b, 0, true), at(3, b, 0, false), true, true},
		{"it was here when the sides parted", at(3, a, 0, true), at(3, a, 0, true), true, false},
		{"it had left before", at(3, b, 0, false), at(3, b, 0, false), true, false},
		{"it went there from here, and came back", at(14, a, 7, true), at(12, b, 6, true), true, false},
		{"it was on both, last there", at(14, a, 7, true), at(12, b, 8, true), true, true},
		{"it was on both, and nobody can tell where last", at(14, a, 0, true), at(12, b, 0, true), true, true},
		{"the other side sent no table, and it was there", at(3, b, 0, true), nil, false, true},
		{"the other side sent no table, and it was taken over here", at(3, b, 0, false), nil, false, true},
		{"the other side sent no table, and it came here since", at(12, a, 0, true), nil, false, false},
		{"the other side sent no table, and it was here", at(3, a, 0, true), nil, false, false},
	} {
		clientMap := func(e *Entry) *ClientMap {
			if e == nil {
				return &ClientMap{}
			}
			return &ClientMap{Entries: []Entry{*e}}
		}
		theirs := clientMap(c.theirs)
		if !c.received {
			theirs = nil
		}
		got := WroteThere("db", clientMap(c.ours), theirs, 10, func(id record.ServerID) bool { return id == b })
		if got != c.want {
			t.Errorf("%s: it is kept off: %v, want %v", c.name, got, c.want)
		}
	}
}

// Regression: a client that wrote on the other side and detached was admitted here, without its last writes.
func TestSplitBrainRemembersDetachedWriter(t *testing.T) {
	b := record.MustServerID("b")
	ours := &ClientMap{Entries: []Entry{{Identity: "db", Gen: 3, Server: b}}}
	was := &ClientMap{Entries: []Entry{{Identity: "db", Gen: 3, Server: b, Attached: true}}}
	now := &ClientMap{Entries: []Entry{{Identity: "db", Gen: 3, Server: b}}}
	now.Since(was)
	if !WroteThere("db", ours, now, 10, func(id record.ServerID) bool { return id == b }) {
		t.Error("it is let in, though it was attached on the other side since the two parted")
	}
}

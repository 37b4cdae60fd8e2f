package memory

import (
	"fmt"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: after a volume had been on more than 16 other servers, its greeting could not be encoded, which closes the link.
func TestStatusMessageHoldsTheMembersHoweverOftenTheVolumeHasMoved(t *testing.T) {
	var l List
	for i := range 40 {
		l.Note(wire.Memory{Server: record.MustServerID(fmt.Sprint("s", i))})
	}
	members := []record.ServerID{l.Servers[0].Server, l.Servers[5].Server, l.Servers[39].Server}
	sent := l.ToSend(&roster.Roster{Members: roster.Members(roster.Copy, members...)})
	if len(sent) != wire.MaxServers || len(l.Servers) != 40 {
		t.Errorf("%d of %d entries are sent, want %d of 40", len(sent), len(l.Servers), wire.MaxServers)
	}
	for _, id := range members {
		if !slices.ContainsFunc(sent, func(m wire.Memory) bool { return m.Server == id }) {
			t.Errorf("the greeting lacks the member %s", id)
		}
	}
}

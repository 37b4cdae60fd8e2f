package standby_test

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The way back read all data of the volume, to find the few blocks that differ.
func TestWayBackReadsOnlyWhatHasChanged(t *testing.T) {
	const slots = 128
	inWorld(t, 1, 1, func(w *world) {
		a, b := w.a, w.b
		a.create("db", (slots+2)*slotApart)
		all := make([]int, slots)
		for i := range all {
			all[i] = i
		}
		a.put("db", 1, all...)
		a.awaitArchived("db")
		b.follow(client.FollowRequest{})
		b.awaitFollowed(a, "db")
		a.faults(storeGone)
		a.put("db", 100, 1, slots) // only the first site has these
		a.put("db", 0, 2)
		a.killAll()
		b.faults(storeGone)
		b.activate(client.ActivateRequest{All: true, IgnoreArchive: true})
		b.put("db", 101, 50, slots+1) // before its first base
		b.put("db", 0, 51)
		b.faults(archivetest.Faults{})
		b.awaitArchived("db")
		b.put("db", 102, 90)
		b.awaitArchived("db")

		a.faults(archivetest.Faults{})
		a.startAll()
		a.awaitState("db", client.StandbySuperseded)
		a.imageReads.Store(0)
		a.follow(client.FollowRequest{})
		a.awaitFollowed(b, "db")
		if read := a.imageReads.Load(); read > slots*slotBytes/4 {
			t.Errorf("the way back has read %d bytes of %d", read, slots*slotBytes)
		}
		want := b.content("db", "")
		a.activate(client.ActivateRequest{All: true})
		a.want("db", "", want)
	})
}

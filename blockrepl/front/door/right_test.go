package door

import (
	"context"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Bug: the client of a door that had lost its right hung for as long as one member was away.
func TestClientIsDisconnectedAtOnceIfTheDoorHasLostItsRight(t *testing.T) {
	for refusal, want := range map[error]bool{ErrRightLost: true, nbd.ErrNotPermitted: false} {
		inWorld(t, idDoor, func(t *testing.T, w *world) {
			w.door.cfg.Locate = func(context.Context, record.VolumeID) (Layout, error) { return Layout{}, refusal }
			c := w.open(true)
			w.locked(func() { w.refuse = map[record.ServerID]error{idA: nbd.ErrNotPermitted, idB: nbd.ErrHang} })
			c.upstream.Load().Abort(errSilent)
			w.write(c, "data")
			if w.expect(time.Second); c.Gone() != want {
				t.Errorf("got disconnected %v, want %v", c.Gone(), want)
			}
		})
	}
}

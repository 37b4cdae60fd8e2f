package relocate_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestDrainNamesAnUnreadableSnapshotAndEndsWithoutIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		l := boot(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			inOldContents := strings.HasPrefix(op.Path, "/d0/") && strings.Contains(op.Path, "packed.")
			if failing.Load() && op.Kind == errorfs.OpFileReadAt && inOldContents && op.Offset == 0 {
				return syscall.EIO
			}
			return nil
		})))
		l.drain("d1", true)
		conn := l.create("a")
		l.Must(l.Operator(0).Snapshot(t.Context(), "v", client.SnapshotRequest{Name: "second"}))
		conn.Write(0, chunk(3))
		conn.WantRead(0, chunk(3))
		l.Must(nil, l.volume("v").Checkpoint())
		l.drain("d1", false)

		failing.Store(true)
		l.drain("d0", true)
		l.await("the drain names only the first snapshot", func() bool {
			r, err := l.Operator(0).CopyMoves(t.Context(), "a/d0")
			return err == nil && slices.ContainsFunc(r.Moves, func(m client.CopyMove) bool {
				return strings.Contains(m.Reason, "blockrepl snapshot remove v@first") && !strings.Contains(m.Reason, "v@second")
			})
		})
		l.Must(l.Operator(0).Snapshot(t.Context(), "v", client.SnapshotRequest{Name: "first", Remove: true}))
		l.awaitOnly("v", "d1")
		conn.WantRead(0, chunk(3))
		view := l.view("v", "second")
		defer view.Close()
		wantView(t, view, 2)
	})
}

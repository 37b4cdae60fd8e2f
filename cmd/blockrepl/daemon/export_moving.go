package daemon

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: export.go and export_backup.go, for a name whose state may change, such as vol0?backup, vol0?at=-15m or
// vol0?at=monday. Does: refuses the data, because NBD cannot show that a connection continues an earlier one, which has
// read another state. Goes to: the client, with the fixed name of the state.

// isMovingMoment reports whether the state that at= selects depends on when it is asked for.
func isMovingMoment(at string) bool { return strings.HasPrefix(at, "-") || client.IsTimeOfDay(at) }

// keepsFixedName reports whether a client learns the fixed name of its state, as package client and nbdinfo do. It
// then reconnects by that name, unless it declares that it comes back with the same one.
func keepsFixedName(c *nbd.Client, want *client.ExportName) bool {
	return c.AsksName() && !want.Reconnects
}

// checkFixed refuses a snapshot's name to a client that declares that it reconnects, unless the server watches its
// process, because the name may be reused. It refuses a moving moment also to a client that negotiates as QEMU does.
func (e *exports) checkFixed(ctx context.Context, c *nbd.Client, v visit) error {
	want := &v.Export
	mayBeReused := client.ValidSnapshot(want.At) && want.Reconnects && v.tenant == nil
	moves := isMovingMoment(want.At) && (v.Resends || want.Reconnects) && !keepsFixedName(c, want)
	if !mayBeReused && !moves {
		return nil
	}
	a, err := e.query(ctx, v.target, door.AskInfo)
	fixed := a.Info.Name
	if number := client.NumberOf(a.Info.Description); number != "" {
		fixed = client.ExportName{Volume: want.Volume, At: number}.String()
	}
	return cmp.Or(err, refuseMovingName(nbd.ErrNotPermitted, fixed))
}

func refuseMovingName(cause error, fixed string) error {
	return fmt.Errorf("%w: the export name may mean another state at the client's next connection; open the export %s", cause, fixed)
}

// mapOnly is a disk that answers requests for block status, but no reads.
type mapOnly struct {
	nbd.Disk
	fixed string // the export name that can be read
}

func (d mapOnly) ReadAt(context.Context, []byte, int64) error {
	return refuseMovingName(syscall.EPERM, d.fixed)
}

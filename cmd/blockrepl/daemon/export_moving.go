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

// checkFixed refuses a snapshot's name to a client that declares that it reconnects, because the name may be reused. It
// refuses a moving moment also to a client that negotiates as QEMU does.
func (e *exports) checkFixed(ctx context.Context, c *nbd.Client, t *target) error {
	want := &t.Export
	mayChange := want.Reconnects && client.ValidSnapshot(want.At) ||
		isMovingMoment(want.At) && (t.Resends || want.Reconnects) && !keepsFixedName(c, want)
	if !mayChange {
		return nil
	}
	fixed, err := e.fixedMoment(ctx, t)
	if err != nil || fixed == want.At {
		return err
	}
	return refuseMovingName(nbd.ErrNotPermitted, client.ExportName{Volume: want.Volume, At: fixed}.String())
}

// fixedMoment returns the record number that the option at= means now. For a snapshot, a member of 0.6.0 reports only
// the name.
func (e *exports) fixedMoment(ctx context.Context, t *target) (string, error) {
	a, err := e.query(ctx, t, door.AskInfo)
	_, name, _ := strings.Cut(a.Info.Name, "?at=")
	return cmp.Or(client.NumberOf(a.Info.Description), name), err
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

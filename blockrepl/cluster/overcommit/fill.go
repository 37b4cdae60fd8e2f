package overcommit

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a restore, clone, import, init or standby that writes its data into an existing volume. Does: keeps the
// space for that data reserved until it is written. Goes to: the reservation ledgers of the volume's servers.

const (
	// renewEvery is the interval at which a Fill renews its reservations, which would expire after reservationTime.
	renewEvery = reservationTime / 4
	// coverStep is how many bytes Cover reserves in advance, so that it need not ask the servers for each write.
	coverStep = 16 << 20
)

// Need says which servers must have the space for a Fill.
type Need int

// The needs.
const (
	NeedAll  Need = iota
	NeedHalf      // the volume continues without a minority whose disks fill up
	NeedNone      // the operator has overridden the check; the space is reserved all the same
)

// Fill is the space that servers reserve for the data that one piece of work writes into a volume. It is not safe for
// concurrent use.
type Fill struct {
	reservation   Reservation
	volume        record.VolumeID
	need          Need
	dataBytes     atomic.Int64
	snapshotBytes int64

	stop    context.CancelFunc // ends runRenewal; nil while nothing is reserved
	renewal sync.WaitGroup
}

// NewFill returns a Fill that has reserved nothing yet. The caller must call Release.
func (g *Guard) NewFill(volume record.VolumeID, servers []record.ServerID, need Need) *Fill {
	servers = slices.SortedFunc(slices.Values(servers), record.ServerID.Compare)
	return &Fill{reservation: Reservation{guard: g, ticket: rand.Uint64(), at: servers}, volume: volume, need: need}
}

// Reserve reserves the space for each copy to hold dataBytes in all, including the data that it has already. If too
// many servers lack the space, Reserve releases everything, and returns an *Error. Like Guard.Promise, it asks the
// servers in a fixed order, and counts an absent server as consenting.
func (f *Fill) Reserve(ctx context.Context, dataBytes int64) error {
	g := f.reservation.guard
	if f.stop == nil {
		lasting, stop := context.WithCancel(context.WithoutCancel(ctx))
		f.stop = stop
		f.renewal.Go(func() { f.runRenewal(lasting) })
	}
	f.dataBytes.Store(dataBytes)
	refusals := 0
	for _, id := range f.reservation.at {
		a, _ := reserveRoute.Within(g.Timeout).Call(ctx, g.Relay, id, f.request(f.need == NeedNone))
		if a.Refusal != "" {
			refusals++
		}
		if ctx.Err() != nil || !f.need.tolerates(refusals, len(f.reservation.at)) {
			f.Release(ctx)
			return cmp.Or[error](ctx.Err(), &Error{a.Refusal})
		}
	}
	return nil
}

// ReserveForSnapshots is Reserve for the old contents that the volume's snapshots will keep. It needs a Fill of its own.
func (f *Fill) ReserveForSnapshots(ctx context.Context, bytes int64) error {
	f.snapshotBytes = bytes
	return f.Reserve(ctx, 0)
}

func (n Need) tolerates(refusals, servers int) bool {
	return refusals == 0 || n == NeedNone || n == NeedHalf && 2*refusals <= servers
}

// Cover is Reserve for work that learns the amount of its data only as it writes. It never lowers the reservation, and
// never raises it above bytesMax.
func (f *Fill) Cover(ctx context.Context, dataBytes, bytesMax int64) error {
	if min(dataBytes, bytesMax) <= f.dataBytes.Load() {
		return nil
	}
	return f.Reserve(ctx, min(dataBytes+coverStep, bytesMax))
}

// Release ends the reservations, even if ctx has ended.
func (f *Fill) Release(ctx context.Context) {
	if f.stop == nil {
		return
	}
	f.stop()
	f.renewal.Wait()
	f.stop = nil
	f.dataBytes.Store(0)
	f.reservation.send(ctx, dropRoute)
}

// runRenewal repeats the reservations until ctx ends. That also restores them on a server that has restarted.
func (f *Fill) runRenewal(ctx context.Context) {
	g := f.reservation.guard
	for clock.Sleep(ctx, renewEvery) {
		reserveRoute.Within(g.Timeout).All(ctx, g.Relay, f.reservation.at, f.request(true))
	}
}

func (f *Fill) request(unchecked bool) request {
	return request{f.reservation.ticket, Promise{Volume: f.volume, DataBytes: f.dataBytes.Load(), SnapshotBytes: f.snapshotBytes, Fills: true, Unchecked: unchecked}}
}

// WithAdvice adds the flag that overrides the check to an *Error of a Fill. It returns any other err unchanged.
func WithAdvice(err error) error {
	if e, lacks := errors.AsType[*Error](err); lacks {
		return fault.WithFlagAdvice(errors.New(e.Text), "or add --ignore-space, although the writes to other volumes may then wait")
	}
	return err
}

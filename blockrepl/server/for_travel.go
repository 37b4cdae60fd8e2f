package server

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/travel"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/past"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's startup. Does: connects package travel to the volume's past, its loop and the links.
// Goes to: that package.

// travels keeps the volume's bookmarks on this server.
type travels struct {
	*travel.Keeper
	borrower *travel.Borrower
}

// Keeper returns the part of the volume that fetches missing bookmarks, and serves those of other servers.
func (v *Volume) Keeper() *travel.Keeper { return v.travels.Keeper }

// newTravels needs the applier.
func (v *Volume) newTravels() travels {
	return travels{borrower: travel.NewBorrower(travelAdapter{v}), Keeper: travel.New(travelAdapter{v}, travel.Options{
		Self: v.s.opt.ID, Relay: v.s.Relay, Store: v.past, Applier: v.applier, Logger: v.logr, Turns: &v.s.travelTurns,
		Gate:  &v.activity.share.Background,
		Limit: func() int { return v.s.healer.MovesPerServer() },
		Reserve: func() int64 {
			_, reserve := v.s.journal.Space()
			return reserve
		},
	})}
}

// borrowPosition answers a lookup below the journal's start. The loop calls it.
func (v *Volume) borrowPosition(seq record.Seq) {
	v.travels.borrower.Position(seq, v.rep.View(v.s.opt.Clock()).First, func(pos record.Pos, err error) {
		if err != nil {
			v.logr.Debug("records cannot be borrowed", "seq", seq+1, "err", err)
		}
		v.in.post(replica.Looked{Seq: seq, Pos: pos, OK: err == nil})
	})
}

func (i lifecycleVolume) MayLeave(ctx context.Context) error { return i.v.travels.MayLeave(ctx) }

// travelAdapter implements travel.Volume and travel.Lenders.
type travelAdapter struct{ *Volume }

func (v travelAdapter) Post(ev replica.Event)     { v.in.post(ev) }
func (v travelAdapter) Consistent() bool          { return v.published.consistent.Load() }
func (v travelAdapter) Checkpoint() error         { return v.Volume.syncImage() }
func (v travelAdapter) Busy() bool                { return v.s.BusyBeside(nil) }
func (v travelAdapter) Others() []record.ServerID { return v.s.links.Others() }
func (v travelAdapter) Restream()                 { v.s.links.Restream(peerAdapter{v.Volume}) }

// travelSince is the first wire version whose servers send and fetch bookmarks.
const travelSince = 5

func (v travelAdapter) Link(id record.ServerID) travel.Link {
	switch l := v.s.links.To(id); {
	case l == nil:
		return 0
	case !l.Private():
		return travel.LinkPlain
	case l.Version() < travelSince:
		return travel.LinkOld
	}
	return travel.LinkCurrent
}

func (v travelAdapter) Lost(b past.Bookmark) {
	v.PostNote(&replica.Note{Text: "bookmark is lost: no copy has its content", Args: []any{"bookmark", b.Name, "seq", uint64(b.Seq)}, Warn: true})
}

func (v travelAdapter) Borrow(ctx context.Context, peer record.ServerID, from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	l := v.s.links.To(peer)
	if l == nil {
		return nil, fmt.Errorf("server %s is away", peer)
	}
	return v.transfers.mender.Borrow(ctx, l, from, to, bytesMax)
}

// Go starts f from the loop, which ends before the volume waits for its goroutines. A link may call it at any time.
func (v travelAdapter) Go(f func(context.Context)) {
	v.in.call(func() {
		v.wg.Go(func() {
			ctx, cancel := v.untilStop()
			defer cancel()
			f(ctx)
		})
	})
}

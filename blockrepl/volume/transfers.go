package volume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// transfers moves blocks and records between servers outside the replicated log: for a resync or the
// repair of the journal. Its messages bypass the loop.
type transfers struct {
	copier   *resync.Copier   // resyncs the local image
	answerer *resync.Answerer // serves the resyncs of peers
	mender   *resync.Mender
	extents  resync.Answers // replies to the copier
	serving  *pacer.Gate    // paces the answerer
	jobs     *jobs.Runner   // runs the jobs of copier, answerer and mender
	v        *Volume
}

func (t *transfers) init(v *Volume) {
	t.v, t.serving, t.jobs = v, v.Share.NewGate(pacer.Heal), v.newJobs()
	t.copier = resync.NewCopier(resyncAdapter{v}, v.Image, &t.extents, t.jobs, v.host.Clock)
	t.mender = resync.NewMender(resyncAdapter{v}, v.tag, t.jobs, v.logr)
	t.answerer = resync.NewAnswerer(resyncAdapter{v}, v.Image, v.tag, t.serving, t.jobs, v.logr)
}

// receive handles a peer's message about a resync or the repair of the journal. It returns false for any other message.
func (t *transfers) receive(from *peer.Link, msg wire.Message) bool {
	switch m := msg.(type) {
	case *wire.HashQuery:
		t.serving.SetRank(rankOf(t.v.published.roster.Load(), from.Peer()))
		t.answerer.Ask(from, m)
	case *wire.BlockQuery:
		t.serving.SetRank(rankOf(t.v.published.roster.Load(), from.Peer()))
		t.answerer.AskBlocks(from, m)
	case *wire.ExtentData:
		t.extents.Deliver(m.ID, m)
	case *wire.Fetch:
		t.mender.Lend(from, m)
	case *wire.Fetched:
		t.mender.Deliver(m)
	default:
		return false
	}
	return true
}

// resyncAdapter adapts a Volume to package resync.
type resyncAdapter struct{ v *Volume }

func (r resyncAdapter) Log() *journal.Log { return r.v.log.Load() }

func (r resyncAdapter) Record(seq record.Seq) (*record.Record, error) {
	recs, err := r.v.Records(seq, seq, 1, 0)
	if err != nil {
		return nil, err
	}
	return recs[0], nil
}

func (r resyncAdapter) Links() []resync.Transport {
	var up []resync.Transport
	for _, l := range r.v.host.Links.Up() {
		up = append(up, l)
	}
	return up
}

func (r resyncAdapter) Alone() bool            { return len(r.v.host.Links.Others()) == 0 }
func (r resyncAdapter) Mending(seq record.Seq) { r.v.in.post(replica.Mending{Seq: seq}) }

func (r resyncAdapter) Mended() {
	r.v.in.post(replica.Mending{})
	r.v.host.Links.Restream(peerAdapter(r))
}

func (r resyncAdapter) Unreadable(seq record.Seq) { r.v.in.post(replica.Unreadable{Seq: seq}) }

func (r resyncAdapter) Say(level slog.Level, text string, args ...any) {
	r.v.logLimited(level, text, args...)
}

// The answering side of a resync.

func (r resyncAdapter) Leads(epoch record.Epoch) bool {
	return r.v.Image != nil && epoch.Server == r.v.host.ID && *r.v.published.epoch.Load() == epoch && r.v.published.consistent.Load()
}

func (r resyncAdapter) Helps(epoch record.Epoch) bool {
	p := &r.v.published
	self := r.v.host.ID
	return r.v.Image != nil && epoch.Server != self && *p.epoch.Load() == epoch && p.consistent.Load() &&
		p.roster.Load().HasInSync(self) && r.v.Scrubber.Finding() == nil
}

func (r resyncAdapter) Gone(damaged repair.Set) bool      { return r.v.Scrubber.Lost(damaged) }
func (r resyncAdapter) Doubts(x record.Extent) repair.Set { return r.v.Scrubber.Doubts(x) }

func (r resyncAdapter) AwaitCommitted(ctx context.Context) error {
	return r.v.reachRepeatedly(ctx, r.v.published.committed())
}

func (r resyncAdapter) Applying() record.Seq { return r.v.Applier.Applying() }

// The receiving side of a resync.

func (r resyncAdapter) Overwriting(ctx context.Context) error {
	r.v.snapshotTransfers.LearnList(ctx)
	if err := r.v.Scrubber.Overwriting(); err != nil {
		return err
	}
	return r.v.describe(ctx)
}

func (r resyncAdapter) Rely() error             { return r.v.Scrubber.Owe() }
func (r resyncAdapter) Resize(size int64) error { return r.v.resizeImage(size) }
func (r resyncAdapter) Wrote(off int64)         { r.v.sampler.Note(off) }

func (r resyncAdapter) Await(ctx context.Context, do func() error) error {
	return r.v.FreeSpace.Await(ctx, do)
}

func (r resyncAdapter) Unchecked(source record.ServerID) { r.v.Scrubber.Copying(source) }
func (r resyncAdapter) Lost(x record.Extent)             { r.v.Scrubber.Carried(x) }

func (r resyncAdapter) Copied() []saved.Sample {
	r.v.Scrubber.Copied()
	samples := r.v.sampler.Take()
	r.v.saveStampOrFail() // the loop sees a failure before the end of the resync
	return samples
}

// submitResync starts or stops a resync for the state machine.
func (v *Volume) submitResync(o *replica.ResyncTask) {
	if !o.Stop {
		v.imageGen.Add(1)
	}
	resets := v.in.journalResets()
	task := resync.Task{
		ResyncTask: *o,
		Gate:       v.Share.NewGate(rankOf(v.rep.Roster(), v.host.ID)),
		Ask:        func(q *wire.HashQuery) { v.host.Links.Send(o.To, o.Session, v.tag, q) },
		AskBlocks:  func(q *wire.BlockQuery) { v.host.Links.Send(o.To, o.Session, v.tag, q) },
		AskChanges: func(ctx context.Context, q resync.ChangeQuery) (resync.ChangePage, error) {
			return v.askChanges(ctx, o.To, q)
		},
		Expects: func() bool {
			l := v.host.Links.To(o.To)
			return l != nil && l.Expects(v.tag)
		},
		Helpers: v.helpers(o.To),
		Record:  v.changes,
		Report:  func(p replica.ResyncProgress) { v.in.postIf(resets, p) },
		Doubted: func(why error) {
			v.logr.Info("the resync compares the whole image with the master's, and not only the blocks that are recorded as changed", "reason", why)
			v.in.postIf(resets, replica.ResyncProgress{Task: o.ID, Doubted: true})
		},
		Failed: func(err error) {
			if _, ofImage := errors.AsType[*image.Error](err); ofImage {
				v.fail("image", fmt.Errorf("resync: %w", err))
				return
			}
			v.logr.Warn("resync interrupted", "from", o.To.String(), "err", err)
			v.host.Links.Close(peerAdapter{v}, o.To, o.Session, "resync: "+err.Error())
		},
	}
	v.transfers.copier.Submit(task)
}

// helpers returns the servers other than the master from which a resync can fetch blocks: the linked copies in sync.
// Only the loop may call it.
func (v *Volume) helpers(master record.ServerID) (list []resync.Helper) {
	for _, m := range v.rep.Roster().InSync {
		if l := v.host.Links.To(m.ID); l != nil && m.ID != master {
			list = append(list, resync.Helper{
				Ask:       func(q *wire.HashQuery) { l.Send(v.tag, q) },
				AskBlocks: func(q *wire.BlockQuery) { l.Send(v.tag, q) },
				Expects:   func() bool { return l.Expects(v.tag) },
			})
		}
	}
	return list
}

// Resyncing returns the progress of the local resync, or nil.
func (v *Volume) Resyncing() *client.ResyncStatus {
	p, ok := v.transfers.copier.Progress()
	if !ok {
		return nil
	}
	return &client.ResyncStatus{Source: p.Source.String(), DoneBytes: p.Done, TotalBytes: p.Total, SentBytes: p.Sent, LeftSeconds: p.Left.Seconds()}
}

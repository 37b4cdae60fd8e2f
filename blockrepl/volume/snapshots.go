package volume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's startup. Does: connects its snapshots to the loop and the links. Goes to: package
// pointintime, which takes and reads snapshots, and package transfer, which fetches those that this server lacks.

// PointInTime returns the service that lists and reads the volume's snapshots and other earlier states.
func (v *Volume) PointInTime() *pointintime.Service { return v.pointInTime }

// newPointInTime creates the volume's point-in-time service. v.Applier must be set already.
func (v *Volume) newPointInTime() *pointintime.Service {
	o := v.host
	return pointintime.New(pointInTimeAdapter{v}, pointintime.Options{
		Self: o.ID, Relay: v.host.Relay, Store: v.SnapshotStore, Image: v.Image, Applier: v.Applier,
		Jobs: v.jobs, InitialHistory: v.opt.History, Clock: o.Clock, Wall: o.Wall, Logger: v.logr,
		TakeScheduled: v.takeScheduled, Group: o.Group,
	})
}

// pointInTimeAdapter implements pointintime.Volume.
type pointInTimeAdapter struct{ *Volume }

func (v pointInTimeAdapter) Closed() error  { return v.closed() }
func (v pointInTimeAdapter) DriveRollback() { v.driveRollback() }

func (v pointInTimeAdapter) State() pointintime.State {
	p := &v.published
	self, _ := p.roster.Load().Member(v.host.ID)
	return pointintime.State{Committed: p.committed(), Mixed: record.Seq(p.mixedSeq.Load()), Size: p.size.Load(), Leads: p.hasLease(), Witness: self.Role == roster.Witness,
		Roster: p.roster.Load()}
}

func (v pointInTimeAdapter) Pause(ctx context.Context) error {
	if !clock.Sleep(ctx, stalePoll) {
		return ErrAborted
	}
	return nil
}

func (v pointInTimeAdapter) Describe(list *client.VolumeSnapshots) {
	self := v.host.ID.String()
	if v.Scrubber.Finding().Suspect() {
		list.Differing = []string{self}
	}
	if names := v.clients.names(); len(names) > 0 {
		list.Clients = map[string][]string{self: names}
	}
	if names := v.clients.recentlyDisconnected(time.Now()); len(names) > 0 {
		list.Left = map[string][]string{self: names}
	}
	list.UpSeconds = map[string]float64{self: time.Since(v.began).Seconds()}
}

func (v pointInTimeAdapter) Present(ctx context.Context) (client.Snapshot, error) {
	var size int64
	conn, err := v.Connect(ctx, ClientInfo{Addr: ownAddr, Identity: "diff", ReadOnly: true})
	if err == nil {
		defer conn.Close()
		size, err = conn.SizeNow(ctx)
	}
	if errors.Is(err, ErrAborted) {
		err = fmt.Errorf("what %s holds now is not known: %w", v.Name(), err)
	}
	return client.Snapshot{Seq: uint64(v.Applier.Applied()), Time: v.host.Wall().UTC(), SizeBytes: size, Servers: []string{}}, err
}

// snapshotTransfers fetches the snapshots that this server lacks, and borrows records that its journal no longer has.
type snapshotTransfers struct {
	*transfer.Manager
	borrower *transfer.Borrower
}

// SnapshotTransfer returns the part of the volume that fetches missing snapshots, and serves those of other servers.
func (v *Volume) SnapshotTransfer() *transfer.Manager { return v.snapshotTransfers.Manager }

// newSnapshotTransfers creates the volume's transfer manager and its borrower of records. v.Applier must be set
// already.
func (v *Volume) newSnapshotTransfers() snapshotTransfers {
	return snapshotTransfers{borrower: transfer.NewBorrower(transferAdapter{v}), Manager: transfer.New(transferAdapter{v}, transfer.Options{
		Jobs: v.jobs, Self: v.host.ID, Relay: v.host.Relay, Store: v.SnapshotStore, Applier: v.Applier, Logger: v.logr, Transfers: &v.host.snapshotTransfers, Reservations: v.host.Reservations,
		Pacer:      v.Share,
		Found:      foundImages{v},
		Limit:      v.host.FetchLimit,
		Inheriting: func() bool { return v.Scrubber.Inheriting() },
		Disk:       func() string { return v.Store().SnapshotDisk() },
	})}
}

// borrowPosition answers the state machine's lookup of a record from before the start of the local journal, by asking
// other servers. The loop calls it.
func (v *Volume) borrowPosition(seq record.Seq) {
	v.snapshotTransfers.borrower.Position(seq, v.rep.Status(v.host.Clock()).First, func(pos record.Pos, err error) {
		if err != nil {
			v.logr.Debug("records cannot be borrowed", "seq", seq+1, "err", err)
		}
		v.in.post(replica.Looked{Seq: seq, Pos: pos, OK: err == nil})
	})
}

// transferAdapter implements transfer.Volume and transfer.Lenders.
type transferAdapter struct{ *Volume }

func (v transferAdapter) Consistent() bool          { return v.published.consistent.Load() }
func (v transferAdapter) Others() []record.ServerID { return v.host.Links.Others() }
func (v transferAdapter) Restream()                 { v.host.Links.Restream(peerAdapter{v.Volume}) }

func (v transferAdapter) FailedOn(ctx context.Context, servers []record.ServerID, wait time.Duration) (failed, absent []record.ServerID) {
	for _, r := range v.host.Conditions(ctx, servers, StatusQuery{Volume: v.Name()}, wait) {
		if r.Answer.UUID == v.UUID().String() && (r.Answer.State == client.StateFailed || r.Answer.State == client.StateDiverged || r.Answer.Disk != nil) {
			failed = append(failed, r.From)
		} else if r.Err != nil && v.host.Links.Knows(r.From) {
			absent = append(absent, r.From)
		}
	}
	return failed, absent
}

func (v transferAdapter) Lost(b snapshot.Snapshot) {
	v.PostNote(&replica.Note{Text: replica.NoteSnapshotLost, Args: []any{"bookmark", b.Name, "seq", uint64(b.Seq)}, Warn: true})
}

func (v transferAdapter) Borrow(ctx context.Context, peer record.ServerID, from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	l := v.host.Links.To(peer)
	if l == nil {
		return nil, fmt.Errorf("server %s is away", peer)
	}
	return v.transfers.mender.Borrow(ctx, l, from, to, bytesMax)
}

func (v transferAdapter) Go(f func(context.Context)) { v.jobs.Go(f) }

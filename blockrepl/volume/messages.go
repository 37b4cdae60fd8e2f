package volume

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the links to peers. Does: dispatches incoming messages, and supplies the records to send. Goes
// to: the volume's loop, resync, record repair and resize.go.

// Peers returns the volumes as the links see them. The slice is read-only.
func (h *Host) Peers() []peer.Volume { return h.volumesNow().peers }

// Peer returns the volume with that tag as the links see it, or nil.
func (h *Host) Peer(tag uint64) peer.Volume {
	if v := h.ByTag(tag); v != nil {
		return peerAdapter{v}
	}
	return nil
}

// peerAdapter implements peer.Volume.
type peerAdapter struct{ v *Volume }

func (l peerAdapter) Tag() uint64 { return l.v.tag }

// Concerns implements peer.Volume. It reports whether the volume exchanges messages with a server. A volume from a
// [[volume]] section concerns every server, because it is identified by its name, and any server may have a volume of
// the same name.
func (l peerAdapter) Concerns(id record.ServerID) bool {
	c := l.v.published.neededPeers.Load()
	return c.all || slices.Contains(c.ids, id) || l.v.opt.UUID.IsZero() || l.v.opt.FromSection
}

// MayHaveClients implements peer.Volume. The clients of other servers show only in their writes. A witness sees no
// writes, but a takeover may need its vote.
func (l peerAdapter) MayHaveClients() bool {
	v := l.v
	return v.witness || v.activity.wroteLately(v.host.Clock()) || len(v.clients.list()) > 0
}

func (l peerAdapter) InSync() []roster.Server {
	if r := l.v.published.roster.Load(); r != nil {
		return r.InSync
	}
	return nil
}

// Post spares a quiescent volume the event Arriving, since it has no timeout to restart, and a server may have thousands.
func (l peerAdapter) Post(ev replica.Event) {
	if _, arriving := ev.(replica.Arriving); !arriving || l.v.awake.Load() {
		l.v.in.post(ev)
	}
}

func (l peerAdapter) Warn(text string, args ...any) { l.v.logLimited(slog.LevelWarn, text, args...) }

func (l peerAdapter) Leaving() *wire.Leaving {
	m := &wire.Leaving{Reason: "the server stops", Restart: true}
	if e := l.v.published.vow.Load(); e != nil {
		m.Vow = *e
	}
	return m
}

// Receive dispatches a peer's message. It queues messages for the state machine in the loop's inbox, and passes the
// others straight to their handlers.
func (l peerAdapter) Receive(from *peer.Link, msg wire.Message) {
	v := l.v
	size := 0
	if v.transfers.receive(from, msg) {
		return
	}
	switch m := msg.(type) {
	case *wire.Allowance:
		v.throttle.Receive(from.Peer(), m)
		return
	case *wire.Quiet:
		v.Share.Hear(from.Peer(), pacer.Neighbours{Writes: m.Writes, Busy: m.Busy})
		return
	case *wire.SizeQuery:
		v.answerSizeQuery(from, m)
		return
	case *wire.SizeAnswer:
		v.sizing.answers.Deliver(m.ID, m)
		return
	case *wire.Ack:
		v.activity.catchUp.Acknowledged(from.Peer(), m.Durable.Seq)
	case *wire.Append:
		size = recordBytes(m.Records)
	case *wire.Forward:
		size = recordBytes(m.Records)
	}
	ev := replica.Received{Peer: from.Peer(), Session: from.Session(), Msg: msg}
	if v.published.uuid.Load() == nil && v.opt.UUID.IsZero() || v.identityChecks.open.Load() != 0 {
		v.receiveUnconfirmed(ev, size) // a [[volume]] section has yet to create the volume
		return
	}
	v.in.receive(ev, size)
}

func recordBytes(recs []*record.Record) int {
	n := 0
	for _, r := range recs {
		n += len(r.Raw)
	}
	return n
}

// readForLink appends the first records of from..to to dst. It returns journal.ErrNotYet if a disk's store is slow.
func (v *Volume) readForLink(dst []*record.Record, epoch record.Epoch, from, to record.Seq) ([]*record.Record, error) {
	read := func(dst []*record.Record) ([]*record.Record, error) {
		defer v.SnapshotStore.PinLogs()()
		return apply.ReadLog(v.log.Load(), dst, from, to, peer.FrameRecords, peer.FrameBytes)
	}
	if v.Store().IsData() {
		return read(dst)
	}
	recs, err := v.linkReads.Read(linkReadKey{epoch, from}, func() ([]*record.Record, error) { return read(nil) }, func() { v.host.Links.Restream(peerAdapter{v}) })
	return append(dst, recs[:min(record.Seq(len(recs)), to-from+1)]...), err // another link may have asked for more
}

// allCopiesInSync reports whether writes wait for every copy. Each of them then has all records that were trimmed.
func (v *Volume) allCopiesInSync() bool {
	return len(v.published.roster.Load().OutOfSync()) == 0 && !v.published.hasAsync.Load()
}

// Frame returns the next records to stream to a slave: from the in-memory ring, or from the journal if the slave is far
// behind.
func (l peerAdapter) Frame(dst []*record.Record, epoch record.Epoch, from, to record.Seq) (m *wire.Append, own bool, err error) {
	v := l.v
	recs := v.ring.Get(dst, from, to, peer.FrameRecords, peer.FrameBytes)
	own = len(recs) == 0
	if own {
		recs, err = v.readForLink(dst, epoch, from, to)
	}
	switch {
	case errors.Is(err, journal.ErrNotYet):
		return nil, false, nil // the journal is full or slow; Volume.retry or the late read resumes the stream
	case errors.Is(err, journal.ErrTrimmed) && v.allCopiesInSync():
		// The slave has asked for the records again, and has acknowledged them before the link got to the resend.
		if first := v.log.Load().Begin().Seq + 1; from < first && first <= to {
			return l.Frame(dst, epoch, first, to)
		}
		return nil, false, nil
	case errors.Is(err, journal.ErrTrimmed):
		if recs, err = v.snapshotTransfers.borrower.Records(from, to, peer.FrameRecords, peer.FrameBytes); err != nil {
			return nil, false, fmt.Errorf("volume %q: read records from %d to send them: %w", v.Name(), from, err)
		}
		own = false
		if len(recs) == 0 {
			return nil, false, nil // the borrower resumes the stream
		}
	case err != nil:
		v.transfers.mender.Begin(from, fmt.Errorf("read records from %d to send them: %w", from, err))
		return nil, false, nil // the repair resumes the stream, or the state machine ends it
	}
	commit := v.published.committed()
	floor := record.Seq(v.published.floor.Load())
	// Check the epoch last. The loop publishes a new epoch before its commit number, and before it touches the journal.
	// So if the epoch is still the stream's, the commit number and the records belong to it too.
	if *v.published.epoch.Load() != epoch {
		return nil, false, peer.ErrEpoch
	}
	return &wire.Append{Epoch: epoch, Commit: commit, Floor: floor, Records: recs}, own, nil
}

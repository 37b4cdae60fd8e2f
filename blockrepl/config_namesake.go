package blockrepl

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a peer's volume with the same name as one that a [[volume]] table is about to create here.
// Does: checks that they are the same volume; the table may predate a rename or removal. Goes to: the
// volume's loop, which would otherwise resync from the wrong volume.

const (
	// meetingTries bounds the queries to the peer. Older versions do not understand them.
	meetingTries = 3
	// meetingMax bounds the messages buffered per peer meanwhile: heartbeats and one resync attempt.
	meetingMax = 256
)

// meeting holds the identity checks of a volume that has not been created yet.
type meeting struct {
	open atomic.Int32 // checks in progress
	mu   sync.Mutex
	held map[record.ServerID]*heldBack
}

// heldBack buffers a peer's messages about a volume whose identity is unconfirmed.
type heldBack struct {
	session uint64
	id      record.VolumeID
	said    []replica.Received
	// The outcome of the check; both are false while it runs.
	same, other bool
}

// receive passes a peer's message to the loop, or buffers it until it is known to concern this volume.
func (v *Volume) hear(m replica.Received, size int) {
	if (v.uuid.Load() != nil || !v.opt.UUID.IsZero()) && v.meeting.open.Load() == 0 {
		v.in.receive(m, size)
		return
	}
	v.meeting.mu.Lock()
	defer v.meeting.mu.Unlock()
	h := v.meeting.held[m.Peer]
	if g, ok := m.Msg.(*wire.Greeting); ok && v.uuid.Load() == nil && !g.UUID.IsZero() && (h == nil || h.session != m.Session || h.id != g.UUID) {
		if self, member := g.State.Member(v.s.opt.ID); member || v.s.lives.Has(g.UUID) {
			if h = (&heldBack{session: m.Session, id: g.UUID}); v.meeting.held == nil {
				v.meeting.held = map[record.ServerID]*heldBack{}
			}
			v.meeting.held[m.Peer] = h
			v.meeting.open.Add(1)
			v.s.background.Go(func() { v.meet(v.s.late, m.Peer, h, self) })
		}
	}
	switch {
	case h == nil || h.session != m.Session || h.same:
		v.in.receive(m, size)
	case !h.other && len(h.said) < meetingMax:
		h.said = append(h.said, m)
	}
}

// checkIdentity asks the peer for its volume's current name. If it is this volume, the buffered messages go
// to the loop. If it is another volume with this server as a member, that volume replaces this one.
func (v *Volume) meet(ctx context.Context, from record.ServerID, h *heldBack, self roster.Member) {
	defer v.meeting.open.Add(-1)
	same := true
	for range meetingTries {
		is, err := v.s.lives.Meet(ctx, v.Name(), h.id, from, self.Role)
		if err == nil {
			same = is
			break
		}
		v.logr.Warn("another server has a volume of this name, and does not say whether it is this one", "peer", from.String(), "err", err)
		if !clock.Sleep(ctx, v.s.opt.PeerTimeout) {
			return
		}
	}
	v.meeting.mu.Lock()
	defer v.meeting.mu.Unlock()
	h.same, h.other = same, !same
	for _, m := range h.said {
		if same {
			v.in.receive(m, 0)
		}
	}
	h.said = nil
}

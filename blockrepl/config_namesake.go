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

// Comes from: another server that has a volume, by the name of one that a table here has begun to make. Does: finds
// out whether it is that one: it may have been renamed or removed since, and the table be old. Goes to: the volume's
// loop, which would fill this one with its data.

const (
	// meetingTries is how often the other server is asked. An older one does not know the question.
	meetingTries = 3
	// meetingMax bounds what is held back of one server meanwhile: heartbeats, and one attempt to fill this volume.
	meetingMax = 256
)

// meeting is what a volume that has not come into being knows of those that it meets.
type meeting struct {
	open atomic.Int32 // questions without an answer
	mu   sync.Mutex
	held map[record.ServerID]*heldBack
}

// heldBack is what a server says of a volume that may be another one.
type heldBack struct {
	session uint64
	id      record.VolumeID
	said    []replica.Received
	// same: it is this one; other: it is not.
	same, other bool
}

// hear gives the loop what another server says. Until it is known to speak of this volume that is held back.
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

// meet asks the other server what its volume is called now. Where that is this one, the loop gets what was held back;
// where it is another one of which this server is a member, that takes this one's place.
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

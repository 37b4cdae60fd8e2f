package volume

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a peer's volume with the same name as a volume that a [[volume]] section is about to create here. Does:
// checks that they are the same volume, because the section may predate a rename or removal. Goes to: the volume's
// loop, which would otherwise resync from the wrong volume.

const (
	// identityTries bounds how often askIdentity asks a peer that answers that it lacks the volume. After other errors
	// the peer is asked for as long as its link lasts.
	identityTries = 3
	// heldBackMax bounds the messages of a peer that are buffered while its volume's identity is checked. They are
	// heartbeats and one resync attempt.
	heldBackMax = 256
)

// identityChecks tracks, for a volume that has not been created yet, whether each peer's volume of the same name is the
// same volume.
type identityChecks struct {
	open atomic.Int32 // checks in progress
	mu   sync.Mutex
	held map[record.ServerID]*heldBack
}

// heldBack buffers a peer's messages about a volume whose identity is unconfirmed.
type heldBack struct {
	session  uint64
	id       record.VolumeID
	messages []replica.Received
	// The outcome of the check; both are false while it runs.
	same, other bool
}

// receiveUnconfirmed buffers a peer's message until it is known to concern this volume.
func (v *Volume) receiveUnconfirmed(m replica.Received, size int) {
	v.identityChecks.mu.Lock()
	defer v.identityChecks.mu.Unlock()
	h := v.identityChecks.held[m.Peer]
	if g, ok := m.Msg.(*wire.StatusMessage); ok && v.published.uuid.Load() == nil && !g.UUID.IsZero() && (h == nil || h.session != m.Session || h.id != g.UUID) {
		if self, member := g.State.Member(v.host.ID); member || v.host.Catalog.Has(g.UUID) {
			h = (&heldBack{session: m.Session, id: g.UUID})
			if v.identityChecks.held == nil {
				v.identityChecks.held = map[record.ServerID]*heldBack{}
			}
			v.identityChecks.held[m.Peer] = h
			v.identityChecks.open.Add(1)
			v.host.Jobs.Go(func(ctx context.Context) { v.checkIdentity(ctx, m.Peer, h, self) })
		}
	}
	switch {
	case h == nil || h.session != m.Session || h.same:
		v.in.receive(m, size)
	case !h.other && len(h.messages) < heldBackMax:
		h.messages = append(h.messages, m)
	}
}

// checkIdentity asks the peer for its volume's current name. If it is this volume, the buffered messages go
// to the loop. If it is another volume with this server as a member, that volume replaces this one.
func (v *Volume) checkIdentity(ctx context.Context, from record.ServerID, h *heldBack, self roster.Member) {
	defer v.identityChecks.open.Add(-1)
	same := v.askIdentity(ctx, from, h, self)
	v.identityChecks.mu.Lock()
	defer v.identityChecks.mu.Unlock()
	h.same = same
	h.other = !same
	for _, m := range h.messages {
		if same {
			v.in.receive(m, 0)
		}
	}
	h.messages = nil
}

// askIdentity reports whether the peer's volume is this one. It asks again after a refusal, because the peer may only
// be busy.
func (v *Volume) askIdentity(ctx context.Context, from record.ServerID, h *heldBack, self roster.Member) bool {
	for try := 1; ; try++ {
		same, err := v.host.Catalog.Meet(ctx, v.Name(), h.id, from, self.Role)
		if err == nil {
			return same
		}
		if try == 1 {
			v.logr.Warn("another server has a volume of this name, and does not say whether it is the same volume", "peer", from.String(), "err", err)
		}
		link := v.host.Links.To(from)
		switch lacks := errors.Is(err, relay.ErrNotFound); {
		case !clock.Sleep(ctx, v.host.PeerTimeout) || link == nil || link.Session() != h.session || !slices.Contains(v.host.All(), v):
			return false
		case v.published.uuid.Load() != nil: // another peer has confirmed a volume
			return *v.published.uuid.Load() == h.id
		case try >= identityTries && lacks:
			return false
		}
	}
}

package replica

import (
	"cmp"
	"math"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client that connects, and the first write on a connection. Does: keeps a client that has lost the
// volume from attaching again. Goes to: attachment.go.
//
// This server judges by its own table, which may lag. So the attach record carries a fence, and the master rejects it
// if it knows a newer attachment. A master of 0.4.0 does that too.

func (a *attachment) tenure() writers.Tenure {
	return writers.Tenure{Identity: a.identity, Token: a.token, Since: a.since}
}

// TakenFrom returns the client to which c has lost the volume, or "". certain is false while the record of that
// client is not applied here, since it may still be discarded.
func (r *Replica) TakenFrom(c writers.Tenure) (by string, certain bool) {
	c.Identity = writers.Identity(c.Identity)
	if e, lost := r.clientMaps.Applied.TakenFrom(c, r.hard.State.Shared); lost {
		return e.Identity, true
	}
	if e, lost := r.clientMaps.Numbered.TakenFrom(c, r.hard.State.Shared); lost {
		return e.Identity, false
	}
	return "", false
}

// Begin binds a connection to a tenure that begins now, and returns its writers.Tenure.Since. It returns 0 if the
// connection is closed.
func (r *Replica) Begin(conn uint64) record.Seq {
	a := r.attachmentOf(conn)
	if a == nil {
		return 0
	}
	a.since = cmp.Or(a.since, r.clientMaps.Numbered.Start(a.tenure(), r.hard.State.Shared))
	return a.since
}

// guard completes the attach record of a client. It returns false if the client has lost the volume, and has then
// ended the changes that waited.
func (r *Replica) guard(a *attachment, m *writers.MarkPayload) bool {
	clientMap := &r.clientMaps.Numbered
	by, lost := clientMap.TakenFrom(a.tenure(), r.hard.State.Shared)
	newest := clientMap.Token(a.identity)
	switch {
	case lost && by.Identity != a.identity && !clientMap.HasAttached(a.tenure()) && !a.takeover:
		// The client never had the volume. It gets an error, like any other second writer.
		r.refuseOp(&Op{Rec: m.Record(), att: a}, wire.CodeHeld, health.Fact(health.WhyHolder, health.Name(by.Identity), by.Server))
		return false
	case lost:
		r.endAttachment(a, health.Fact(health.WhyNewerClient))
		return false
	case a.token == 0 && a.takeover && newest != 0 && newest != math.MaxUint64:
		m.Token = newest + 1 // with its token unchanged, the entry would pass for that of the displaced namesake
	case !clientMap.Guarded(a.tenure()):
		return true
	}
	// An uncommitted record may be replaced by another client's attach with a lower number, so the fence ignores it.
	fence := min(by.Gen, max(r.commit, r.clientMaps.Applied.AsOf)) + 1
	m.Fence = min(fence, cmp.Or(m.Fence, fence))
	return true
}

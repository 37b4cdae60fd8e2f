package replica

import (
	"cmp"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a client that connects, and the first write on a connection. Does: keeps a client that has lost the
// volume from attaching again. A tenure is one writer's use of the volume, over all its connections. Goes to:
// attachment.go.
//
// This server judges by its own client map, which may lag. So the attach record carries a fence (a record number), and
// the master rejects the attach if it knows a rival attachment at or above the fence.

func (a *attachment) tenure() writers.Tenure {
	return writers.Tenure{Identity: a.identity, Token: a.token, Since: a.since}
}

// TakenFrom returns the client that has taken the volume from the writer c, or "". certain is false while that client's
// attach record is not applied here, since the record may still be discarded.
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

// Begin binds a connection to a tenure (one writer's use of the volume) that begins now, and returns the tenure's
// writers.Tenure.Since. It returns 0 if the connection is closed.
func (r *Replica) Begin(conn uint64) record.Seq {
	a := r.attachmentOf(conn)
	if a == nil {
		return 0
	}
	a.since = cmp.Or(a.since, r.clientMaps.Numbered.Start(a.tenure(), r.hard.State.Shared))
	return a.since
}

// guard sets the fence and token in a client's attach record m, so that the master rejects it if another client has
// attached meanwhile. If the client has already lost the volume, guard refuses or drops its waiting changes, and
// returns false.
func (r *Replica) guard(a *attachment, m *writers.MarkPayload) bool {
	clientMap := &r.clientMaps.Numbered
	by, lost := clientMap.TakenFrom(a.tenure(), r.hard.State.Shared)
	standIn := clientMap.StandInToken(a.identity)
	isBarred := !a.takeover && clientMap.IsBarred(a.identity) // a master of 0.7.0 would let any token pass the bar
	switch {
	case lost && by.Identity != a.identity && !clientMap.HasAttached(a.tenure()) && !a.takeover:
		// The client never had the volume. It gets an error, like any other second writer.
		r.refuseOp(&Op{Rec: m.Record(), att: a}, wire.CodeHeld, health.Fact(health.WhyHolder, health.Name(by.Identity), by.Server))
		return false
	case lost:
		r.endAttachment(a, health.Fact(health.WhyNewerClient))
		return false
	case a.token == 0 && standIn != 0 && !isBarred:
		m.Token = standIn
		m.Tokenless = true
	case !clientMap.Guarded(a.tenure()):
		return true
	}
	// An uncommitted record may be replaced by another client's attach with a lower number, so the fence ignores it.
	fence := min(by.Gen, max(r.commit, r.clientMaps.Applied.AsOf)) + 1
	m.Fence = min(fence, cmp.Or(m.Fence, fence))
	return true
}

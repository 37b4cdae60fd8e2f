package lifecycle

import (
	"cmp"
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a door or a plugin that cannot find a volume. Does: tells a removed volume from one whose servers are
// away. Goes to: the caller, which gives up only on the former.

// Presence says whether a volume still exists.
type Presence struct {
	// Gone is set if no server has the volume, and either a member has recorded its removal or Silent is empty.
	Gone bool
	// Silent lists the servers that may hold volumes and did not answer, sorted.
	Silent []record.ServerID
}

// Presence asks every server about a volume: by id, or by name if id is zero. It takes up to the peer timeout.
func (l *Volumes) Presence(ctx context.Context, name string, id record.VolumeID) Presence {
	q := Request{Do: partFind, Entry: datadir.Entry{Name: cmp.Or(name, id.String()), UUID: id}}
	others := l.Server.Others()
	silent := slices.DeleteFunc(slices.Clone(others), l.Server.IsDoor)
	own, _ := l.Part(ctx, q.Entry.Name, &q) // a search cannot fail
	exists, removed := own.evidence(id)
	for from, a := range l.poll(ctx, others, q) {
		e, r := a.evidence(id)
		exists, removed, silent = exists || e, removed || r, without(silent, from)
	}
	slices.SortFunc(silent, record.ServerID.Compare)
	return Presence{Gone: !exists && (removed || len(silent) == 0), Silent: silent}
}

// evidence returns what an answer to partFind proves about a volume. A former member's copy proves nothing: it
// looks the same whether the volume has moved or was removed later.
func (a *Answer) evidence(id record.VolumeID) (exists, removed bool) {
	if id.IsZero() {
		return a.Has, false
	}
	return a.Location.rank() >= fromMember || a.Stopped, a.Entry != nil && a.Entry.UUID == id || a.Deleted
}

// catalogued reports whether this server has a volume that is not running, or has removed it as a member.
func (l *Volumes) catalogued(id record.VolumeID) (stopped, deleted bool) {
	if id.IsZero() || l.Server.ByID(id) != nil {
		return false, false
	}
	if e, ok := l.Entry(id); ok {
		return !e.IsRemoved(), e.IsRemoved() && slices.Contains(e.Members, l.ID)
	}
	return l.Has(id) || slices.ContainsFunc(l.Server.Untabled(), func(e datadir.Entry) bool { return e.UUID == id }), false
}

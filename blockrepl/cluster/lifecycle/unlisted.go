package lifecycle

import (
	"cmp"
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a question or a command about a volume that the directory does not list, because it is not created
// yet, or has had no master since its servers ran 0.2.0. Does: asks every server.
// Goes to: the same file on those servers.

// search asks all servers where a volume is, and returns the most trustworthy of best and their answers. It asks nobody
// if the cluster's directory lists the volume or its name.
func (l *Volumes) search(ctx context.Context, name string, id record.VolumeID, best Location) Location {
	if l.isListed(cmp.Or(id, best.ID)) || id.IsZero() && len(l.Directory.Metadata().Holders(name)) > 0 {
		return best
	}
	if v := l.Server.Volume(name); id.IsZero() && best.rank() == fromNobody && v != nil && !l.isListed(v.ID()) {
		best = l.locationHere(ctx, v, true)
	}
	return l.improve(ctx, l.others(), name, id, best, fromUsableMember)
}

// fateOf describes a volume that does not run here. stopped means that it is still on this server's disk, and deleted
// that it was removed while this server was a member.
func (l *Volumes) fateOf(id record.VolumeID) (stopped, deleted bool) {
	if id.IsZero() || l.Server.ByID(id) != nil {
		return false, false
	}
	if e, ok := l.Entry(id); ok {
		return !e.IsRemoved(), e.IsRemoved() && slices.Contains(e.Members, l.ID)
	}
	return l.Has(id), false
}

// presenceOfUnlisted is Presence for a volume that the directory does not list; it asks every server. The volume is
// gone if no server has it, and either a member has recorded its removal or no silent server can have a volume that the
// directory lacks.
func (l *Volumes) presenceOfUnlisted(ctx context.Context, name string, id record.VolumeID, fresh bool) Presence {
	others := l.others()
	silent := slices.DeleteFunc(slices.Clone(others), func(id record.ServerID) bool {
		s, _ := l.Directory.Metadata().Server(id)
		return s.Door || fresh && s.Version > 0 && !s.Older
	})
	exists := false
	removed := false
	note := func(a findReply) { // a former member's copy proves nothing: the volume may have moved, or been removed later
		if id.IsZero() {
			exists = exists || a.Has && !l.isListed(a.Location.ID)
		} else {
			exists = exists || a.Location.rank() >= fromMember || a.Stopped
			removed = removed || a.Entry != nil && a.Entry.UUID == id || a.Deleted
		}
	}
	note(l.answerFind(ctx, name, id))
	for from, a := range poll(ctx, l, findPart, others, named(name, id)) {
		note(a)
		silent = roster.Without(silent, from)
	}
	slices.SortFunc(silent, record.ServerID.Compare)
	return Presence{Gone: !exists && (removed || len(silent) == 0), Silent: silent}
}

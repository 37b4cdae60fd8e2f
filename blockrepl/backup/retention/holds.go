package retention

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the needs of readers and of other volumes. Does: says which bases (full backups) each need keeps, and
// explains the need to the operator. Goes to: pruning, the status, and the refusals to remove backups.

// readsOtherThan reports whether n is a reader whose base is none of the given ones.
func (n *Need) readsOtherThan(bases []archive.BaseName) bool {
	base, chosen := archive.ParseBase(n.reader.Base)
	return chosen && !slices.Contains(bases, base)
}

// keepsSnapshotBase reports whether n needs b, which is the base of a snapshot.
func (n *Need) keepsSnapshotBase(b archive.BaseName) bool {
	return n.reader.All || b.SnapshotNumber() == n.Number
}

// needsRecords reports whether n needs a base of the volume and the records after it, and not only a snapshot's base. own
// lists the bases of snapshots that stay.
func (n *Need) needsRecords(own []archive.BaseName) bool {
	if n.clone != nil {
		return !slices.Contains(own, n.clone.base)
	}
	base, chosen := archive.ParseBase(n.reader.Base)
	return !chosen || !base.OfSnapshot()
}

// keepNeededBases takes the bases that are needed out of old, the bases to delete. It adds those of the volume to kept,
// and those of snapshots to own.
func keepNeededBases(needs []Need, old, kept, own []archive.BaseName) (_, _, _ []archive.BaseName) {
	var expired, removed []archive.BaseName // expired bases of the volume, and bases of removed snapshots
	for _, b := range old {
		switch {
		case !b.OfSnapshot():
			expired = append(expired, b)
		case slices.ContainsFunc(needs, func(n Need) bool { return n.keepsSnapshotBase(b) }):
			own = append(slices.Clip(own), b)
		default:
			removed = append(removed, b)
		}
	}
	for _, n := range needs {
		switch {
		case n.reader.All:
			expired, kept = nil, slices.Concat(expired, kept)
		case n.needsRecords(own):
			expired, kept = keepBasesFor(n.Number, expired, kept)
		}
	}
	return slices.Concat(expired, removed), kept, own
}

// needs returns what the readers and the other volumes need of a's volume at the store's time now.
func (k Keep) needs(ctx context.Context, a *archive.Archive, now time.Time) ([]Need, error) {
	// The pins come first, because a restore ends its pin only after the restored volume has taken the need over.
	readers, _, err := readerPins(ctx, a, now)
	if err != nil || k.Needed == nil {
		return readers, err
	}
	others, err := k.Needed(ctx, a)
	if err != nil {
		return nil, fmt.Errorf("find the backups that other volumes need: %w", err)
	}
	return append(readers, withoutLapsed(others, k, now)...), nil
}

func withoutLapsed(needs []Need, keep Keep, now time.Time) []Need {
	return slices.DeleteFunc(needs, func(n Need) bool { return n.hasLapsed(keep, now) })
}

// Holds returns everything that keeps expired backups of the volume, which has that name, in the archive.
func Holds(ctx context.Context, a *archive.Archive, name string, keep Keep, now time.Time) (holds []client.ArchiveHold, err error) {
	all, err := archive.ListParsed(ctx, a, objstore.BasesDir, archive.ParseBase)
	bases := slices.DeleteFunc(slices.Clone(all), archive.BaseName.OfSnapshot)
	if err != nil || len(bases) == 0 {
		return nil, err
	}
	needs, err := keep.needs(ctx, a, now)
	if err != nil {
		return nil, err
	}
	own := all[len(bases):]
	count := keep.Expired(bases, now)
	expired, kept := bases[:count], bases[count:]
	unneeded, _, err := keep.keepBasesForAbandoned(ctx, a, expired, kept, now)
	if err != nil {
		return nil, err
	}
	if len(unneeded) < count && keep.Prunes() {
		holds = append(holds, client.ArchiveHold{Reason: fmt.Sprintf("an abandoned history of %s has writes that have not expired", name),
			Next: "wait until they have expired"})
	}
	for _, s := range keep.Snapshots {
		if left, _ := keepBasesFor(s.Number, expired, kept); len(left) < count && !slices.Contains(own, s.BaseName()) {
			holds = append(holds, client.ArchiveHold{Reason: fmt.Sprintf("the snapshot %s@%s has no base (full backup) of its own yet", name, s.Name),
				Next: fmt.Sprintf("the servers store one if they have the snapshot's content; or give it up: %v", finding.Run("snapshot remove", name+"@"+s.Name))})
		}
	}
	for _, n := range needs {
		if left, _, _ := keepNeededBases([]Need{n}, expired, kept, own); len(left) < count || n.readsOtherThan(all) {
			holds = append(holds, n.explain(name, a.Volume, keep.Elsewhere))
		}
	}
	return distinct(holds), nil
}

// holdsMax bounds the holds that are reported for one volume.
const holdsMax = 10

// distinct returns the first holdsMax different holds. Several servers, and the archive, may report the same need.
func distinct(all []client.ArchiveHold) (list []client.ArchiveHold) {
	for _, h := range all {
		if len(list) < holdsMax && !slices.ContainsFunc(list, func(o client.ArchiveHold) bool { return o.Reason == h.Reason }) {
			list = append(list, h)
		}
	}
	return list
}

// explain says who needs the backups of the volume with that name and id, and how to end the need. elsewhere is set if
// the servers delete no backups.
func (n *Need) explain(name string, id record.VolumeID, elsewhere bool) client.ArchiveHold {
	if n.Restoring {
		return n.explainReader(name)
	}
	remove := finding.Run("backup remove", fmt.Sprintf("%.8s", n.Volume)).Text
	switch {
	case elsewhere:
		remove = fmt.Sprintf("%v, with the --archive and --key of your daily pruning", finding.Run("backup prune", fmt.Sprintf("%.8s", n.Volume), "--remove", "--accept-loss"))
	case n.cluster != "":
		remove += " --cluster " + n.cluster + " --accept-loss"
	}
	gone := fmt.Sprintf("; or, if its cluster has been gone for %v minutes: %s", SilentFor.Minutes(), remove)
	switch {
	case n.cluster == "": // a server of this cluster has the volume
		gone = ""
	case elsewhere && n.clone != nil: // a Pruner removes a clone's only backup only after another volume has replaced the clone
		gone = fmt.Sprintf("; or, if its cluster has been gone for %v minutes: %v; then %v; then %s",
			SilentFor.Minutes(), finding.Run("backup restore", n.Name, "--source", fmt.Sprintf("%.8s", n.Volume)), finding.Run("backup wait", n.Name), remove)
	}
	wait := fmt.Sprintf("wait for that backup in its cluster: %v%s", finding.Run("backup wait", n.Name), gone)
	switch {
	case n.clone != nil:
		h := client.ArchiveHold{Reason: fmt.Sprintf("the clone %s (%.8s) is restored from the backups of %.8s, as it was before any write", n.Name, n.Volume, id)}
		switch {
		case n.clone.past.IsZero():
			h.Next = "give the clones backups of their own: blockrepl backup archive set copy_clones=true (or set that in [archive]); then " + wait
		case n.clone.partly:
			h.Next = "wait until the clone's moments before " + client.FormatTime(n.clone.past) + " have expired"
		default:
			h.Next = "the clone is no longer backed up; if nobody needs its backup: " + remove
		}
		return h
	case n.replaced:
		return client.ArchiveHold{Reason: fmt.Sprintf("without the backups of %.8s, the older volume %s (%.8s) that it has replaced would count as existing again", id, n.Name, n.Volume),
			Next: "first remove the backups of the older volume: " + remove}
	case n.Snapshot != "":
		return client.ArchiveHold{Reason: fmt.Sprintf("the snapshot %s@%s has no backup of its own yet, and depends on the backups of %.8s", n.Name, n.Snapshot, id), Next: wait}
	}
	return client.ArchiveHold{Next: wait,
		Reason: fmt.Sprintf("volume %s (%.8s) has no base of its own yet (no full backup), so it can only be restored from the backups of %.8s", n.Name, n.Volume, id)}
}

func (n *Need) explainReader(name string) client.ArchiveHold {
	h := client.ArchiveHold{Next: "wait until it has ended"}
	switch r := n.reader; {
	case r.Kind == archive.Browsing:
		h = client.ArchiveHold{Reason: fmt.Sprintf("a client has a backup of %s open", name), Next: "detach it, and wait a minute"}
	case r.Kind == archive.RestoreJob:
		h.Reason = fmt.Sprintf("the job %s is restoring from the backups of %s", n.Name, name)
		h.Next = "wait for it, or stop it in its cluster: " + finding.Run("backup restore", "--cancel", n.Name).Text
	case r.Kind == archive.Verifying:
		h.Reason = "a check is reading the backups of " + name
	case r.Kind == archive.Following:
		h.Reason = fmt.Sprintf("the standby %s is catching up from the backups of %s", n.Name, name)
	case n.Name != "":
		h.Reason = fmt.Sprintf("the restore into %s is reading the backups of %s", n.Name, name)
	default:
		h.Reason = "a restore or an attached client is reading the backups of " + name
	}
	if n.reader.Server != "" {
		h.Reason += fmt.Sprintf(", at server %s of cluster %s", n.reader.Server, n.reader.Cluster)
	}
	if !n.lapses.IsZero() {
		h.Next += "; if its server has died, the backups are free at " + client.FormatTime(n.lapses)
	}
	return h
}

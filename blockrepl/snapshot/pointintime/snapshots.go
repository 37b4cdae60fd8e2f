package pointintime

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: snapshot commands, and clients that open an earlier state. Does: collects the snapshots from all servers
// of a volume. Goes to: package admin and read.go.

// snapshotsWait bounds how long the list of snapshots waits for other servers.
const snapshotsWait = 1500 * time.Millisecond

// Snapshots returns the snapshots that this server can read, oldest first.
func (t *Service) Snapshots() []snapshot.Snapshot {
	if t.o.Store == nil {
		return nil
	}
	return t.o.Store.Snapshots()
}

// OwnSnapshots returns this server's part of the snapshot list.
func (t *Service) OwnSnapshots() client.VolumeSnapshots {
	list := client.VolumeSnapshots{Volume: t.v.Name(), Snapshots: []client.Snapshot{}}
	if t.v.State().Witness { // list no snapshots: a witness that was a copy still has some, but misses their removals
		t.v.Describe(&list)
		return list
	}
	for _, b := range t.Snapshots() {
		list.Snapshots = append(list.Snapshots, client.Snapshot{Name: b.Name, Seq: uint64(b.Seq), Time: time.Unix(0, b.Time).UTC(),
			SizeBytes: b.Size, LeftSeconds: leftSeconds(b), BackTo: uint64(b.Back), Automatic: b.Automatic(), Held: b.Held(), AdminHeld: b.AdminHold, Followed: t.v.Standby().Copied(b.Seq, b.Source),
			UsedBytes: t.o.Store.BytesOf(b), Servers: []string{t.o.Self.String()}})
	}
	if t.o.Store != nil {
		t.addMissingAndDamaged(&list)
		list.RoomBytes = map[string]int64{t.o.Self.String(): max(0, t.o.Store.FreeSpace())}
		list.Complete = t.v.State().Leads
	} else {
		list.Closed = map[string]string{t.o.Self.String(): fmt.Sprint(t.v.Closed())}
	}
	if h := t.History(); h != nil {
		list.History = map[string]client.HistoryStatus{t.o.Self.String(): *h}
	}
	t.v.Describe(&list)
	return list
}

// leftSeconds returns the seconds until a snapshot expires. It never rounds down to 0, which would mean no limit.
func leftSeconds(b snapshot.Snapshot) int64 {
	return max(int64(b.Left.Seconds()), min(int64(b.Left), 1))
}

// CheckRoom returns an error if a volume with this list may have no further named snapshot.
func CheckRoom(list client.VolumeSnapshots) error {
	named := slices.DeleteFunc(slices.Concat(list.Snapshots, list.Missing), func(b client.Snapshot) bool { return b.Automatic })
	if len(named) < snapshot.NamedMax {
		return nil
	}
	return finding.Errorf("volume %s has %d snapshots, and may have no more; choose one from `%v`, and remove it: %v",
		list.Volume, len(named), finding.Run("snapshot list", list.Volume), finding.Run("snapshot remove", list.Volume+"@NAME"))
}

// AllSnapshots lists the snapshots of all copies of the volume, which it asks in parallel. The snapshots that no copy
// can read are in the result's Missing.
func (t *Service) AllSnapshots(ctx context.Context) client.VolumeSnapshots {
	return t.SnapshotsAt(ctx, client.Moment{})
}

// SnapshotsAt is like AllSnapshots, and also finds the readable state closest to a moment.
func (t *Service) SnapshotsAt(ctx context.Context, at client.Moment) (all client.VolumeSnapshots) {
	defer t.noteSchedule(&all)
	brief, cancel := context.WithTimeout(ctx, snapshotsWait/2)
	defer cancel()
	status, err := t.v.StatusSoon(ctx)
	if err != nil {
		all = t.ownSnapshotsAfter(brief, 0, at)
		all.Silent = map[string]string{t.o.Self.String(): err.Error()}
		mergeMissingAndDamaged(&all)
		return all
	}
	copies := roster.Without(status.Config.Copies(), t.o.Self)
	q := ListQuery{After: uint64(max(t.o.Applier.Applied(), t.v.State().Committed))}
	if at != (client.Moment{}) {
		q.At = at.String()
	}
	replies := ListRoute.On(t.v.Name(), t.v.UUID()).Within(snapshotsWait).All(ctx, t.o.Relay, copies, q)
	all = t.ownSnapshotsAfter(brief, 0, at)
	for _, r := range replies {
		if r.Err != nil {
			all.Silent = merged(all.Silent, map[string]string{r.From.String(): r.Err.Error()})
		}
		join(&all, &r.Answer)
	}
	slices.SortFunc(all.Snapshots, func(a, b client.Snapshot) int { return cmp.Compare(a.Seq, b.Seq) })
	if copies := status.Config.Count(roster.Copy, roster.Async); 2*len(all.Differing) >= copies {
		all.Differing = nil // blame no copy: if a scrub found half or more of them to differ, either side may be the wrong one
	}
	mergeMissingAndDamaged(&all)
	for i := range all.Snapshots {
		all.Snapshots[i].Servers = preferIntact(all.Snapshots[i].Servers, all.Differing)
	}
	if all.Moment != nil {
		all.Moment.Servers = preferIntact(all.Moment.Servers, all.Differing)
	}
	return all
}

// ownSnapshotsAfter is like OwnSnapshots, and also finds this server's state closest to a moment. It first waits until
// record seq and the journal's last record are applied, because a command may return before a slave hears that its
// record is committed. This server may be far behind, so the end of ctx ends only the wait.
func (t *Service) ownSnapshotsAfter(ctx context.Context, seq record.Seq, at client.Moment) client.VolumeSnapshots {
	if log := t.v.Journal(); log != nil && t.o.Store != nil && !t.v.State().Witness {
		seq = max(seq, log.Last().Seq)
	}
	_ = t.o.Applier.Reach(ctx, seq)
	list := t.OwnSnapshots()
	t.addOwnMoment(&list, at)
	return list
}

// preferIntact returns servers without those in differing, whose data is damaged or failed a scrub. If none would
// remain, it returns them all.
func preferIntact(servers, differing []string) []string {
	slices.Sort(servers)
	if others := slices.DeleteFunc(slices.Clone(servers), func(id string) bool { return slices.Contains(differing, id) }); len(others) > 0 {
		return others
	}
	return servers
}

// join merges a peer's list of snapshots into all.
func join(all, list *client.VolumeSnapshots) {
	all.Reached = max(all.Reached, list.Reached)
	joinUnfinished(all, list)
	switch m := list.Moment; {
	case m == nil || isUnfinished(all, m.Seq) || all.Moment != nil && m.Seq < all.Moment.Seq:
	case all.Moment == nil || m.Seq > all.Moment.Seq:
		all.Moment = m
	default:
		all.Moment.Servers = append(all.Moment.Servers, m.Servers...)
	}
	all.Closed = merged(all.Closed, list.Closed)
	all.Complete = all.Complete || list.Complete
	all.Disorder = cmp.Or(all.Disorder, list.Disorder)
	all.History = merged(all.History, list.History)
	all.RoomBytes = merged(all.RoomBytes, list.RoomBytes)
	all.Clients = merged(all.Clients, list.Clients)
	all.Left = merged(all.Left, list.Left)
	all.UpSeconds = merged(all.UpSeconds, list.UpSeconds)
	all.Differing = append(all.Differing, list.Differing...)
	all.Missing, all.Damaged = append(all.Missing, list.Missing...), append(all.Damaged, list.Damaged...)
	for _, b := range list.Snapshots {
		i := slices.IndexFunc(all.Snapshots, func(o client.Snapshot) bool { return o.Seq == b.Seq })
		if i < 0 {
			all.Snapshots = append(all.Snapshots, b)
			continue
		}
		have := &all.Snapshots[i]
		have.Servers = append(have.Servers, b.Servers...)
		have.UsedBytes = max(have.UsedBytes, b.UsedBytes)
		have.Held = have.Held || b.Held
		have.AdminHeld = have.AdminHeld || b.AdminHeld
		have.LeftSeconds = max(have.LeftSeconds, b.LeftSeconds)
	}
}

// merged returns all with a peer's entries added.
func merged[V any](all, own map[string]V) map[string]V {
	if all == nil {
		return own
	}
	maps.Copy(all, own)
	return all
}

// CommitSnapshot commits a record that takes or removes a snapshot.
func (t *Service) CommitSnapshot(ctx context.Context, b writers.Snapshot) error {
	_, err := t.v.Command(ctx, func(id uint64) replica.Event { return replica.CommitMark{ID: id, Command: b.Mark()} })
	return err
}

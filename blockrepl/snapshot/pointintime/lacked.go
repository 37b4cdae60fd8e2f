package pointintime

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: snapshots.go. Does: lists the named snapshots whose content is missing or damaged on a server. Goes to:
// the operator's list, and the choice of a server to read from.

// addMissingAndDamaged adds to list the snapshots whose content is missing or damaged on this server.
func (t *Service) addMissingAndDamaged(list *client.VolumeSnapshots) {
	own := t.o.Store.Inventory()
	for _, b := range own.Missing {
		list.Missing = append(list.Missing, client.Snapshot{Name: b.Name, Seq: uint64(b.Seq), Time: time.Unix(0, b.Time).UTC(),
			SizeBytes: b.Size, LeftSeconds: int64(b.Left.Seconds()), Held: b.Held(), AdminHeld: b.AdminHold, Lost: b.Lost, Servers: []string{}})
	}
	for _, b := range own.Have {
		if b.Damaged {
			list.Damaged = append(list.Damaged, client.Snapshot{Name: b.Name, Seq: uint64(b.Seq), Servers: []string{t.o.Self.String()}})
		}
	}
}

// mergeMissingAndDamaged reduces all.Missing to the snapshots that no server has. It also removes from each snapshot's
// Servers those on which the snapshot is damaged, unless no others remain.
func mergeMissingAndDamaged(all *client.VolumeSnapshots) {
	there := map[string]bool{}
	lost := map[string]bool{}
	damaged := map[uint64][]string{}
	for _, b := range all.Damaged {
		damaged[b.Seq] = append(damaged[b.Seq], b.Servers...)
	}
	for i, b := range all.Snapshots {
		all.Snapshots[i].Servers = preferIntact(b.Servers, damaged[b.Seq])
		there[b.Name] = true
	}
	for _, b := range all.Missing {
		lost[b.Name] = lost[b.Name] || b.Lost // only package transfer can tell, because it also asks the former copies
	}
	var missing []client.Snapshot
	for _, b := range all.Missing {
		if !there[b.Name] {
			b.Lost = lost[b.Name]
			there[b.Name] = true
			missing = append(missing, b)
		}
	}
	all.Missing = missing
	all.Damaged = nil
}

// WithMissing returns the list of snapshots as the operator sees it: the snapshots whose content no server has stand
// among the readable ones.
func WithMissing(list client.VolumeSnapshots) client.VolumeSnapshots {
	list.Snapshots = append(slices.Clip(list.Snapshots), list.Missing...)
	list.Missing = nil
	slices.SortStableFunc(list.Snapshots, func(a, b client.Snapshot) int { return cmp.Compare(a.Seq, b.Seq) })
	return list
}

// UnlistedOn returns the names of the named snapshots that any of the servers has, and that this server does not list.
// unknown are the servers that could not tell.
func (t *Service) UnlistedOn(ctx context.Context, servers []record.ServerID) (names []string, unknown []record.ServerID) {
	own := WithMissing(t.OwnSnapshots()).Snapshots
	for _, r := range ListRoute.On(t.v.Name(), t.v.UUID()).Within(snapshotsWait).All(ctx, t.o.Relay, servers, ListQuery{}) {
		if r.Err != nil || len(r.Answer.Closed) > 0 {
			unknown = append(unknown, r.From)
		}
		for _, b := range r.Answer.Snapshots {
			listed := slices.ContainsFunc(own, func(o client.Snapshot) bool { return o.Name == b.Name && o.Seq == b.Seq && o.Time.Equal(b.Time) })
			if !listed && !b.Automatic && !slices.Contains(names, b.Name) {
				names = append(names, b.Name)
			}
		}
	}
	return names, unknown
}

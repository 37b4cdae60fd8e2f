package status

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: GET /v1/volumes, on any server. Does: collects the servers' lines for all volumes, for a page of them, or
// for named ones. Goes to: `volume list` and the plugins.

// List returns the volumes of the cluster or, with here, of this server.
func (d *Reporter) List(ctx context.Context, here bool) client.VolumeList {
	if here {
		return d.volumeList(ctx, &selection{})
	}
	list, _ := d.listFrom(ctx, &selection{}, d.server.Linked())
	d.addFeaturesToList(&list, true)
	return list
}

// ListPage returns one page of the list of volumes.
func (d *Reporter) ListPage(ctx context.Context, q *PageQuery) client.VolumeList {
	s := selectPage(d.server.Directory().Metadata(), q)
	list, silent := d.listFrom(ctx, &s, roster.Without(d.server.Linked(), q.silent...))
	list.Next = nextPage(&s, append(silent, q.silent...))
	d.addFeaturesToList(&list, true)
	return list
}

// ListNamed lists the volumes with the names or uuids in keys. It asks only the members of those volumes, and asks all
// servers only if the members' answers leave a volume out.
func (d *Reporter) ListNamed(ctx context.Context, keys []string) (list client.VolumeList) {
	s, members, known := selectNamed(d.server.Directory().Metadata(), keys)
	var silent []record.ServerID
	if known {
		list, silent = d.listFrom(ctx, &s, d.othersAmong(members))
	}
	if !known || !listsAll(&list, keys) {
		list, _ = d.listFrom(ctx, &s, roster.Without(d.server.Linked(), silent...))
	}
	list.Volumes = slices.DeleteFunc(list.Volumes, func(v client.VolumeLine) bool {
		return !slices.Contains(keys, v.Name) && !slices.Contains(keys, v.UUID)
	})
	list.Removed = slices.DeleteFunc(list.Removed, func(v client.KeptVolume) bool { return !slices.Contains(keys, v.UUID) })
	d.addFeaturesToList(&list, false)
	return list
}

// ListGroup lists the volumes of a group that are in scope, as a majority of the servers knows the group.
func (d *Reporter) ListGroup(ctx context.Context, group string, scope directory.Scope) (client.VolumeList, error) {
	list := client.VolumeList{Volumes: []client.VolumeLine{}}
	if err := d.server.Directory().CatchUp(ctx, false); err != nil {
		return list, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: cannot know the volumes of group %.64s: %v", replica.ErrRefused, group, err))
	}
	members := slices.DeleteFunc(d.server.Directory().Metadata().Group(group), func(v directory.Volume) bool { return !scope.HasVolume(v.Name, v.ID) })
	var ids []string
	for _, v := range members {
		ids = append(ids, v.ID.String())
	}
	found := d.ListNamed(ctx, ids).Volumes
	for _, v := range members {
		line := client.VolumeLine{UUID: v.ID.String(), SizeBytes: v.Size, State: client.StateUnreachable, InSync: []string{}, Members: roster.Strings(v.MemberIDs())}
		if i := slices.IndexFunc(found, func(l client.VolumeLine) bool { return l.UUID == line.UUID }); i >= 0 {
			line = found[i]
		}
		line.Name, line.Group = v.Name, group // the copy that has answered may have missed a change
		list.Volumes = append(list.Volumes, line)
	}
	return list, nil
}

// listsAll reports whether the list accounts for every name or uuid in keys, either by a volume that has a master or by
// a removed volume.
func listsAll(list *client.VolumeList, keys []string) bool {
	found := map[string]bool{}
	for _, v := range list.Volumes {
		if v.Master != "" {
			found[v.Name] = true
			found[v.UUID] = true
		}
	}
	for _, v := range list.Removed {
		found[v.UUID] = found[v.UUID] || !v.Copy
	}
	return !slices.ContainsFunc(keys, func(key string) bool { return !found[key] })
}

// listFrom lists the selected volumes of this server and of the given peers, with one entry for each volume. silent
// lists the peers that have not answered in time.
func (d *Reporter) listFrom(ctx context.Context, s *selection, peers []record.ServerID) (list client.VolumeList, silent []record.ServerID) {
	dir := d.server.Directory()
	before := dir.Metadata()
	list = d.volumeList(ctx, s)
	var theirs []client.VolumeLine
	for _, r := range relay.AskAll(ctx, peers, func(ctx context.Context, to record.ServerID) (client.VolumeList, error) { return d.askList(ctx, to, s) }) {
		theirs = append(theirs, r.Answer.Volumes...) // an incomplete list is better than none
		list.Removed = append(list.Removed, r.Answer.Removed...)
		if errors.Is(r.Err, context.DeadlineExceeded) {
			silent = append(silent, r.From)
		}
	}
	unwanted := func(l client.VolumeLine) bool { return !s.hasLine(before, &l) }
	list.Volumes = mergeVolumes(d.server.ID().String(), slices.DeleteFunc(list.Volumes, unwanted), slices.DeleteFunc(theirs, unwanted))
	list.Removed = mergeRemoved(slices.DeleteFunc(list.Removed, func(k client.KeptVolume) bool { return !s.has(k.Name, k.UUID) }), list.Volumes)
	d.addUnreachable(&list, before, s)
	// Warn that the list may be incomplete only without a majority, because a majority's lists cover all volumes.
	if dir.CheckMajority() != nil {
		if few := dir.Doubt(ctx); few != nil {
			list.Incomplete = few.Reason() + "; " + few.Next()
		}
	}
	return list, silent
}

// askList asks a peer for the selected ones of its own volumes.
func (d *Reporter) askList(ctx context.Context, to record.ServerID, s *selection) (client.VolumeList, error) {
	ctx, cancel := context.WithTimeout(ctx, othersWait)
	defer cancel()
	if !s.isAll() {
		return selectedListRoute.Call(ctx, d.server.Relay, to, *s)
	}
	return listRoute.Call(ctx, d.server.Relay, to, listQuery{Here: true})
}

// volumeList returns a summary of each selected volume of this server.
func (d *Reporter) volumeList(ctx context.Context, s *selection) client.VolumeList {
	volumes := d.selected(s)
	list := client.VolumeList{Volumes: make([]client.VolumeLine, len(volumes)), Removed: d.removedHere(s)}
	var all sync.WaitGroup
	for i, v := range volumes {
		all.Go(func() {
			list.Volumes[i] = volumeLine(ctx, v)
			for _, p := range d.host.Plugs {
				if p.Line != nil {
					p.Line(v, &list.Volumes[i])
				}
			}
		})
	}
	all.Wait()
	for _, u := range d.server.Storage().Unserved() {
		list.Volumes = append(list.Volumes, client.VolumeLine{Name: u.Name, UUID: u.State.UUID.String(), State: client.StateFailed, SizeBytes: u.State.Size,
			InSync: []string{}, Members: roster.Strings(u.State.MemberIDs())})
	}
	sortVolumes(&list)
	return list
}

func volumeLine(ctx context.Context, v *volume.Volume) client.VolumeLine {
	l := client.VolumeLine{Name: v.Name(), State: client.StateFailed, SizeBytes: v.State().Size, InSync: []string{}, Members: roster.Strings(v.Options().All())}
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return l
	}
	c := &status.Config
	l.UUID, l.State, l.SizeBytes, l.Master, l.Members = c.UUID.String(), client.VolumeState(status.State), status.Size, c.Master().String(), roster.Strings(c.MemberIDs())
	l.Label = c.Settings.Text(roster.KeyLabel)
	l.Group = c.Settings.Group()
	l.Claim = c.Settings.Get(roster.KeyClaim)
	l.InSync = roster.Strings(roster.IDs(c.InSync))
	if d := v.CopyDisk(); d != nil && c.HasInSync(status.Self) && l.State != client.StateFailed {
		l.UsedBytes = &d.UsedBytes
	}
	return l
}

func sortVolumes(l *client.VolumeList) {
	slices.SortFunc(l.Volumes, func(a, b client.VolumeLine) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(l.Removed, func(a, b client.KeptVolume) int { return strings.Compare(a.Name, b.Name) })
}

// mergeVolumes adds the volumes that only peers have to the lines of server self. Each volume gets the largest size
// that a server reports: a witness never learns of a resize, a slave may lag, and no volume shrinks. It also gets the
// largest use.
func mergeVolumes(self string, own, theirs []client.VolumeLine) []client.VolumeLine {
	sizes := map[string]int64{}
	for _, v := range theirs {
		sizes[v.UUID] = max(sizes[v.UUID], v.SizeBytes)
	}
	used := map[string]*int64{}
	for _, v := range slices.Concat(own, theirs) {
		if most := used[v.UUID]; most == nil || v.UsedBytes != nil && *v.UsedBytes > *most {
			used[v.UUID] = v.UsedBytes
		}
	}
	// Drop this server's entry for a volume of which it is no longer a member, if a peer has an entry.
	merged := slices.DeleteFunc(own, func(v client.VolumeLine) bool {
		_, elsewhere := sizes[v.UUID]
		return elsewhere && len(v.Members) > 0 && !slices.Contains(v.Members, self)
	})
	at := map[string]int{}
	for i, v := range merged {
		at[v.UUID] = i
	}
	for _, v := range theirs {
		switch i, seen := at[v.UUID]; {
		case !seen:
			at[v.UUID] = len(merged)
			merged = append(merged, v)
		// Prefer the peer's entry, because a copy that has never had the volume knows only its options.
		case merged[i].Master == "" && merged[i].State != client.StateFailed && v.Master != "":
			merged[i] = v
		// Take the standby state from the peer, because a witness knows nothing of standbys.
		case merged[i].Standby == "" && !slices.Contains(merged[i].InSync, self) && len(v.InSync) > 0:
			merged[i].Standby = v.Standby
		}
	}
	for i := range merged {
		if v := &merged[i]; v.UUID != "" {
			v.SizeBytes = max(v.SizeBytes, sizes[v.UUID])
			v.UsedBytes = used[v.UUID]
		}
	}
	return merged
}

func (d *Reporter) addFeaturesToList(list *client.VolumeList, whole bool) {
	for _, p := range d.host.Plugs {
		if p.List != nil {
			p.List(list, whole)
		}
	}
}

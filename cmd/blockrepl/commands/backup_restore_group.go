package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

// Comes from: backup restore group:NAME. Does: finds the group's volumes and their snapshot in the archive. Goes to:
// snapshot_group_use.go, which restores one after the other.

// archivedMember is a volume of a group in an archive, with one of its snapshots.
type archivedMember struct {
	*client.ArchiveVolume
	snapshot client.Snapshot
}

// restoreGroup restores the snapshot q.At of the group q.Source, or else of the group to, as the group to.
func restoreGroup(c *cli.Context, a *client.Client, to string, q client.RestoreJobRequest) error {
	from, isGroup := strings.CutPrefix(cmp.Or(q.Source, groupPrefix+to), groupPrefix)
	given := option.Values(q.Options)
	switch {
	case !isGroup:
		return term.Usagef("backup restore: the --source of a group is a group, such as group:%s", from)
	case !client.ValidSnapshot(q.At):
		return term.Usagef("backup restore: the volumes of a group show one instant only at a snapshot; add --at SNAPSHOT, or restore each volume by its name")
	case q.WithSnapshots || given[option.Label]+given[option.Image]+given[option.Group] != "":
		return term.Usagef("backup restore: --with-snapshots, --label, --image and --group do not go with a group")
	}
	if from != to {
		if err := checkNewGroup(c, a, to); err != nil {
			return err
		}
	}
	list, err := askOnce(c, func(ctx context.Context, at client.ArchivePlace) (client.ArchiveList, error) {
		return a.Archives(ctx, at, "")
	}, q.ArchivePlace)
	if err != nil {
		return err
	}
	members, err := archivedGroup(&list, from, q.At)
	if err != nil {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("backup restore: %w; no volume was changed", err), Next: "see `" + finding.Run("backup list").Text + "`"}
	}

	q.Options = given.With(option.Values{option.Group: to})
	g := groupUse[client.RestoreBackupReport]{separate: true, flags: []string{"--group", to},
		snapshot: func(i int, _ *client.RestoreBackupReport) *client.Snapshot { return &members[i].snapshot },
		show:     func(w io.Writer, r *client.RestoreBackupReport, _ bool) { printRestore(c, w, r) }}
	for _, m := range members {
		name := nameInCopy(m.Volume, from, to)
		g.volumes, g.words = append(g.volumes, name), append(g.words, []string{name, "--source", m.UUID + "@" + q.At})
	}
	g.run = func(ctx context.Context, i int, plan *client.RestoreBackupReport) (client.RestoreBackupReport, error) {
		q.Source, q.DryRun = members[i].UUID, plan == nil
		r, err := a.RestoreBackup(ctx, g.volumes[i], q, func(u client.RestoreUpdate) { warn(c.App.ErrWriter, u.Warning) })
		return *cmp.Or(r, new(client.RestoreBackupReport)), err
	}
	return g.perform(c)
}

// archivedGroup returns the volumes of a group that have a snapshot, sorted by name. That includes removed volumes,
// because they were part of the machine then. It fails if a present volume of the group would be missing.
func archivedGroup(list *client.ArchiveList, group, snapshot string) (members []archivedMember, _ error) {
	if list.Damaged != "" { // the unreadable volume may belong to the group
		return nil, fmt.Errorf("cannot know all volumes of the group %s: %s", group, list.Damaged)
	}
	isPresent := func(v *client.ArchiveVolume) bool { return v.Removed.IsZero() && v.ReplacedBy == "" }
	having := map[string][]archivedMember{}
	var present []string
	for i := range list.Volumes {
		v := &list.Volumes[i]
		if v.Options[option.Group] != group {
			continue
		}
		if isPresent(v) {
			present = append(present, v.Volume)
		}
		for _, s := range v.Snapshots {
			if s.Name == snapshot {
				having[v.Volume] = append(having[v.Volume], archivedMember{v, client.Snapshot{Name: s.Name, Time: s.Time}})
			}
		}
	}
	for _, name := range present {
		if having[name] == nil {
			return nil, fmt.Errorf("the archive has no snapshot %q of %s, which is in the group %s", snapshot, name, group)
		}
	}
	if len(having) == 0 {
		return nil, fmt.Errorf("the archive has no snapshot %q of a group %s", snapshot, group)
	}
	for _, name := range slices.Sorted(maps.Keys(having)) {
		// A restore with snapshots leaves two volumes with the same snapshot, and either will do.
		first := having[name][0]
		for _, other := range having[name][1:] {
			if !other.snapshot.Time.Equal(first.snapshot.Time) {
				return nil, fmt.Errorf("%s@%s may mean a snapshot of %.8s or of %.8s, so restore each volume by its id", name, snapshot, first.UUID, other.UUID)
			}
		}
		members = append(members, first)
	}
	return members, nil
}

package commands

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// Comes from: backup_restore_all.go. Does: decides, without I/O, which volumes of an archive are restored, and what
// becomes of a volume that has such a name already. Goes to: backup_restore_run.go.

// The outcomes of a volume.
const (
	outcomeRestored = "restored"
	outcomePlanned  = "planned"    // a dry run would restore it
	outcomePresent  = "present"    // the cluster has it, or an earlier run has restored it
	outcomeLeftOut  = "left-out"   // --all is not meant for it
	outcomeFailed   = "failed"     // it is missing, or incomplete
	outcomeStopped  = "unfinished" // the command was interrupted
)

// content is what a volume of the cluster holds, or why that is unknown.
type content struct {
	client.Restored
	err error
}

// choice selects volumes of an archive.
type choice struct {
	patterns []string  // none: all
	cluster  string    // from --cluster, or ""
	at       time.Time // the requested time, or zero
	own      *client.ClusterStatus
	contents map[string]content // by the uuids of the own volumes
	flags    string             // those that name the archive, for advice
}

// choose returns an item for each volume that the patterns select, and the name of the cluster that is restored. The
// items without an outcome are to be restored.
func (ch *choice) choose(list []client.ArchiveVolume) (items []*restoreItem, cluster string, err error) {
	for _, pattern := range ch.patterns {
		if _, err := path.Match(pattern, ""); err != nil {
			return nil, "", term.Usagef("backup restore: pattern %q: %w", pattern, err)
		}
		if !slices.ContainsFunc(list, func(v client.ArchiveVolume) bool { return matchesArchived(pattern, &v) }) {
			return nil, "", fmt.Errorf("backup restore: %q matches no volume of the archive; see `blockrepl backup list%s`", pattern, ch.flags)
		}
	}
	var clusters []string
	for i := range list {
		v := &list[i]
		if len(ch.patterns) > 0 && !slices.ContainsFunc(ch.patterns, func(p string) bool { return matchesArchived(p, v) }) {
			continue
		}
		it := &restoreItem{Volume: v.Volume, SourceUUID: v.UUID, archived: v}
		if why := ch.whyLeftOut(v, list, ch.wantsRemoved(it, list)); why != "" {
			ch.leaveOut(it, why)
		} else if !ch.isOwn(v) {
			clusters = append(clusters, v.Cluster)
		}
		items = append(items, it)
	}
	if cluster, err = ch.chooseCluster(slices.Compact(slices.Sorted(slices.Values(clusters)))); err != nil {
		return nil, "", err
	}
	for _, it := range items {
		if it.Outcome == "" && it.archived.Cluster != cluster && !ch.isOwn(it.archived) {
			ch.leaveOut(it, "it belongs to the cluster "+it.archived.Cluster)
		}
	}
	ch.settleNamesakes(items)
	return items, cluster, nil
}

// matchesArchived reports whether a shell pattern matches the volume's name or label, or is the start of its id.
func matchesArchived(pattern string, v *client.ArchiveVolume) bool {
	name, _ := path.Match(pattern, v.Volume) // choose has checked it
	label, _ := path.Match(pattern, v.Label)
	return name || label && v.Label != "" || startsID(pattern, v.UUID)
}

func (ch *choice) isOwn(v *client.ArchiveVolume) bool { return ch.own.VolumeByID(v.UUID) != nil }

func (ch *choice) leaveOut(it *restoreItem, why string) {
	it.Outcome, it.Reason = outcomeLeftOut, why
	it.Next = fmt.Sprintf("blockrepl backup restore NEW --source %s%s", shortID(it.SourceUUID), ch.flags)
}

func shortID(uuid string) string { return uuid[:min(8, len(uuid))] }

// wantsRemoved reports whether a volume is restored even if it was removed: a pattern spells out its id, or its name
// and no living volume has that; or an earlier run has given it up and begun to restore it.
func (ch *choice) wantsRemoved(it *restoreItem, list []client.ArchiveVolume) bool {
	if slices.ContainsFunc(ch.patterns, func(p string) bool { return startsID(p, it.SourceUUID) }) {
		return true
	}
	living := slices.ContainsFunc(list, func(o client.ArchiveVolume) bool {
		return o.Volume == it.Volume && o.Removed.IsZero() && o.ReplacedBy == ""
	})
	partial := ch.own.ClusterVolume(it.partialName())
	return !living && (slices.Contains(ch.patterns, it.Volume) || partial != nil && ch.contents[partial.UUID].SourceUUID == it.SourceUUID)
}

func startsID(pattern, uuid string) bool {
	return len(pattern) >= 8 && strings.HasPrefix(uuid, pattern)
}

// whyLeftOut returns why --all does not restore v, or "".
func (ch *choice) whyLeftOut(v *client.ArchiveVolume, list []client.ArchiveVolume, evenIfRemoved bool) string {
	removedLater := func(o client.ArchiveVolume) bool {
		return o.Volume == v.Volume && o.Continues != nil && o.Continues.UUID == v.UUID && !o.Removed.IsZero()
	}
	timed := !ch.at.IsZero()
	scratchOf := func(o client.ArchiveVolume) bool { return v.Volume == client.DrillName(o.UUID) }
	switch {
	case slices.ContainsFunc(list, scratchOf):
		return "it is the scratch volume of a drill"
	case strings.HasSuffix(v.Volume, client.PartialSuffix):
		return "it is an unfinished clone, import or restore"
	case v.ReplacedBy != "":
		return "the later volume " + shortID(v.ReplacedBy) + " has taken its place"
	case timed && isYounger(v, list, ch.at):
		return "it was created later, at " + client.FormatTime(v.Created)
	case !v.Removed.IsZero() && !evenIfRemoved && !(timed && v.Removed.After(ch.at)):
		return "it was removed at " + client.FormatTime(v.Removed)
	case slices.ContainsFunc(list, removedLater) && !slices.ContainsFunc(list, func(o client.ArchiveVolume) bool { return o.ReplacedBy == v.UUID }):
		return "it was restored before, and then removed"
	}
	return ""
}

// isYounger reports whether v, and each volume whose place it has taken, is known to have been created after a time.
// Backups that begin later prove nothing, since the earlier ones may have expired.
func isYounger(v *client.ArchiveVolume, list []client.ArchiveVolume, at time.Time) bool {
	for range list { // after the way back the line is a circle
		if !v.Created.After(at) || !v.Began.IsZero() && !v.Began.After(at) { // a wrong clock may have dated the creation
			return false
		}
		if v.Continues == nil {
			break
		}
		i := slices.IndexFunc(list, func(o client.ArchiveVolume) bool { return o.UUID == v.Continues.UUID })
		if i < 0 { // it lies in another archive, or was deleted
			return false
		}
		if !v.Continues.Successor && list[i].ReplacedBy != v.UUID && list[i].Volume != v.Volume {
			break
		}
		v = &list[i]
	}
	return true
}

// chooseCluster returns the one of the archive's clusters that is restored.
func (ch *choice) chooseCluster(clusters []string) (string, error) {
	switch wanted := cmp.Or(ch.cluster, ch.own.Cluster); {
	case len(clusters) == 0 || slices.Contains(clusters, wanted):
		return wanted, nil
	case ch.cluster != "":
		return "", &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("backup restore: the volumes to restore belong to %s, not to the cluster %s", strings.Join(clusters, " and "), wanted)}
	case len(clusters) > 1:
		return "", &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("backup restore: the archive holds the clusters %s, and this one is %s", strings.Join(clusters, " and "), wanted),
			Next: "choose one: add --cluster " + clusters[0]}
	}
	return clusters[0], nil
}

// settleNamesakes leaves at most one item of each name to be restored. An empty volume yields to one with data: a
// rebuilt cluster describes its own empty vol0.
func (ch *choice) settleNamesakes(items []*restoreItem) {
	namesakes := func(it *restoreItem) []*restoreItem {
		return slices.DeleteFunc(slices.Clone(items), func(o *restoreItem) bool { return o == it || o.Outcome == outcomeLeftOut || o.Volume != it.Volume })
	}
	for _, ownFirst := range []bool{true, false} {
		for _, it := range items {
			own := ch.isOwn(it.archived)
			if it.Outcome == "" && own == ownFirst && (ch.contents[it.SourceUUID].Unused || !own && it.archived.Unwritten) && len(namesakes(it)) > 0 {
				ch.leaveOut(it, "it is empty, and another volume has its name")
			}
		}
	}
	beginsLater := func(it *restoreItem) bool {
		return !ch.at.IsZero() && it.archived.Continues == nil && it.archived.Began.After(ch.at)
	}
	for _, it := range items {
		others := slices.DeleteFunc(namesakes(it), beginsLater) // those fail by themselves
		if it.Outcome == "" && len(others) > 0 && !ch.isOwn(it.archived) {
			it.fail(&term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s and %s both have this name", shortID(it.SourceUUID), shortID(others[0].SourceUUID)),
				Next: fmt.Sprintf("see `blockrepl backup list%s`, then: blockrepl backup restore NEW --source %s%[1]s", ch.flags, shortID(it.SourceUUID))})
		}
	}
}

// restoreWay says how a volume gets its content.
type restoreWay int

const (
	wayCreate  restoreWay = iota // a new partial volume is filled and renamed
	wayReplace                   // the same, after the removal of a blank volume
	wayFill                      // an existing volume is filled
	wayKeep                      // an existing volume has the content already
)

// wayInto decides for an existing volume, which holds has. plan is that of the request for the moment to.
func wayInto(name string, has *client.Restored, plan *client.FromArchiveReport, to string) (restoreWay, error) {
	same := has.SourceUUID == plan.SourceUUID
	whole := same && has.Done && has.To == to
	switch {
	case has.Blank():
		return wayReplace, nil
	case whole && (has.Number >= plan.Number || has.Client != ""):
		return wayKeep, nil
	case has.Client != "":
		return 0, fmt.Errorf("client %q has written to the volume %s of this cluster", has.Client, name)
	case same || has.Unused:
		return wayFill, nil
	}
	return 0, fmt.Errorf("the volume %s of this cluster holds other data", name)
}

package restorejob

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// Comes from: a job, and attended.go. Does: decides which of its archived options a restored
// volume gets, and explains those that are left out. Goes to: the requests that create and change the volume, and the
// report.

// archivedOptions returns the volume options that the backup has recorded. If the volume is restored under another
// name, the label is left out and unmet says so, because the label tells people and programs which volume this is. So is the
// group, or the volume would be snapshotted and rolled back with the disks of the original's machine.
func archivedOptions(r *client.FromArchiveReport, given option.Values) (archived option.Values, unmet []string) {
	archived = option.Values(r.Options).With(nil)
	for _, name := range []string{option.Label, option.Group} {
		if value := archived.Only(func(o *option.Option) bool { return o.Name == name }).Changed(); len(value) > 0 && r.Source != r.Volume && given[name] == "" {
			delete(archived, name)
			unmet = append(unmet, "the "+name+" is left out, because the volume is restored under another name; to set it: "+value.Command(r.Volume))
		}
	}
	return archived, unmet
}

// smallVolumeBytes is the size of a volume that is planned only in order to test its options.
const smallVolumeBytes = 1 << 20

// trialName returns the name for fitOptions if the restore continues in the partial volume with that uuid. It is the name
// of a drill's scratch volume, because an operator may plan that volume, and because it counts against no quota. The
// partial volume already holds its share of the quota.
func trialName(partialUUID string) string { return client.DrillName(partialUUID) }

// fitOptions returns the archived and given options that a new volume can have in this cluster; see option.Fit. It
// tests them with dry runs of the request create, so no volume may have the name yet.
func fitOptions(ctx context.Context, a Operations, s *client.ClusterStatus, name string, create client.CreateRequest, archived, given option.Values) (option.Values, []string, error) {
	var servers []string
	for i := range s.Servers {
		if !s.Servers[i].Door {
			servers = append(servers, s.Servers[i].Server)
		}
	}
	return option.Fit(archived, given, servers, func(v option.Values) error {
		q := create
		option.Fill(&q, v.Only(option.IsEarly))
		q.DryRun = true
		_, err := a.Create(ctx, name, q)
		// An operator may not ignore the space, not even in order to resume a restore whose volume holds that space already.
		if e, ok := errors.AsType[*client.CommandError](err); ok && e.LacksRight == string(access.Override) {
			q.IgnoreSpace = false
			q.SizeBytes = min(q.SizeBytes, smallVolumeBytes)
			q.DataBytes = 0
			_, err = a.Create(ctx, name, q)
		}
		return err
	})
}

// optionsOfExisting returns the options to set on a volume that existed before the restore: the given options, and the
// archived options for which the volume has no value of its own. unmet names the other archived options, apart from the
// volume's servers.
func optionsOfExisting(ctx context.Context, a Operations, volume string, archived, given option.Values) (set option.Values, unmet []string) {
	given = given.Only(option.Settable)
	if len(archived) == 0 {
		return given, nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	var now option.Values
	s, _ := a.StatusOf(ctx, client.StatusQuery{Volumes: []string{volume}, Detail: volume}) // without an answer, the backup's options win
	if v := s.ClusterVolume(volume); v != nil && v.Detail != nil {
		now = option.OfStatus(v.Detail)
	}
	own := now.Changed()
	differ := archived.Only(func(o *option.Option) bool {
		return (option.Settable(o) || o.Name == option.Shared) && archived[o.Name] != now[o.Name] && given[o.Name] == ""
	})
	set, kept := differ.Split(func(o *option.Option) bool {
		return own[o.Name] == "" && option.Except(option.Shared, option.Tags, option.Apart, option.OnDegraded)(o)
	})
	if len(kept) > 0 {
		unmet = []string{fmt.Sprintf("%s is left out: the volume existed, and keeps its own options", strings.Join(kept.Words(), " "))}
	}
	return set.With(given), unmet
}

// missingWrites returns a sentence for each sign that the volume had newer writes than the plan restores.
func missingWrites(r *client.FromArchiveReport) (notes []string) {
	if r.Baseless != "" {
		return []string{fmt.Sprintf("%.8s has no base (full backup) in the archive, so this is the state from which it began: that of %.8s; all that was written to it since is missing", r.Baseless, r.SourceUUID)}
	}
	if r.Unfinished != "" {
		return []string{r.Unfinished}
	}
	if r.Lost {
		return []string{"newer records are in the archive, but after a gap, and they cannot be restored without a base (full backup) after the gap"}
	}
	if r.Reached > r.Number {
		return []string{fmt.Sprintf("the volume had reached number %d, but the archive lists no later record than %d: the rest was never sent, or the store's lists lag; "+
			"in that case repeat the command later, before a client writes", r.Reached, r.Number)}
	}
	return nil
}

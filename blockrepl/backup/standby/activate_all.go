package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the command backup activate. Does: has the standbys renamed after their sources, activates those that
// have the right name, and reports every volume that the cluster then lacks (rule H5). Goes to: activate.go, on each
// master.
//
// A standby under a wrong name is not activated, because nothing would rename an active volume or remember that its
// name is wrong.

const (
	// masterWait is how long the command waits for a volume that is electing its master.
	masterWait = 15 * time.Second
	// idDigitsMin is the shortest prefix of a UUID that selects a volume on the command line.
	idDigitsMin = 8
)

// activating holds the state of one run of the command backup activate.
type activating struct {
	*Service
	q       *client.ActivateRequest
	found   arrangement
	results map[record.VolumeID]activated
}

// Activate activates the standbys that a request selects. If one standby fails, Activate continues with the others, and
// lists the failure in the report.
func (s *Service) Activate(ctx context.Context, q client.ActivateRequest) (r client.ActivateReport, err error) {
	if err := checkPatterns(q.Volumes); err != nil || q.All == (len(q.Volumes) > 0) {
		return r, fmt.Errorf("%w: %w", server.ErrBadRequest, cmp.Or(err, errors.New("name the volumes, or add --all")))
	}
	a := &activating{Service: s, q: &q, results: map[record.VolumeID]activated{}}
	if err := a.prepare(ctx); err != nil {
		return r, err
	}
	a.activateSelected(ctx) // the existing standbys go first, because creating the missing ones may take long
	if again, needed := a.secondArrangement(); needed {
		if err := a.arrange(ctx, again); err == nil { // after an error, the report uses the result of the first call of arrange
			maps.DeleteFunc(a.results, func(_ record.VolumeID, x activated) bool { return x.Renamed != "" })
			a.activateSelected(ctx)
		}
	}
	r = a.report()
	if len(r.Volumes)+len(a.found.Planned) == 0 {
		return r, finding.Errorf("%w: this cluster has no standby; `%v` brings volumes back from an archive", server.ErrNotFound, finding.Run("backup restore", "--all"))
	}
	r.Settings = a.fetchLastSettings(ctx)
	if !q.All || slices.ContainsFunc(r.Volumes, func(a client.Activation) bool { return a.Failure != "" }) {
		return r, nil
	}
	if r.Settings != nil && r.Settings.Failure != "" {
		r.Warnings = append(r.Warnings, "to fetch the remaining settings, repeat `"+finding.Run("backup follow", "URL").Text+"`, and then type: "+finding.Run("backup follow", "--stop").Text)
	}
	if _, err := s.stop(ctx, &client.FollowRequest{NoMajority: true, DryRun: q.DryRun}); err != nil {
		r.Warnings = append(r.Warnings, fmt.Sprintf("the archive is still followed: %v; to stop following it: %v", err, finding.Run("backup follow", "--stop")))
	}
	return r, nil
}

// prepare gives the standbys their sources' names. It first rejects an argument that would select nothing.
func (a *activating) prepare(ctx context.Context) error {
	// Present names need no trial, which would wait for a lost archive a second time.
	if a.q.DryRun || a.checkSelection(ctx) != nil {
		if err := a.arrange(ctx, arrangeRequest{IgnoreArchive: a.q.IgnoreArchive, DryRun: true}); err != nil {
			return err
		}
		if err := a.checkSelection(ctx); err != nil || a.q.DryRun {
			return err
		}
	}
	if err := a.arrange(ctx, arrangeRequest{IgnoreArchive: a.q.IgnoreArchive}); err != nil {
		return err
	}
	if err := a.checkSelection(ctx); err != nil {
		return fmt.Errorf("%w: the standbys were renamed after their sources, but none was activated: %w", replica.ErrIncomplete, err)
	}
	return nil
}

// arrange asks the acting server, which does the cluster-wide jobs, to give the standbys their sources' names. If that
// server fails, this server does the work.
func (a *activating) arrange(ctx context.Context, q arrangeRequest) error {
	q.DryRun = q.DryRun || a.q.DryRun
	found, err := arrangeRoute.Call(ctx, a.server.Relay, cmp.Or(a.server.Directory().View().Acting().ID, a.server.ID()), q)
	if err != nil && ctx.Err() == nil {
		found, err = a.Service.arrange(ctx, q)
	}
	if err == nil {
		a.found = found
	}
	return err
}

// secondArrangement returns the request for a second call of arrange, which creates missing standbys and applies newly
// found names. needed is false if the first round of activations has left nothing to do.
func (a *activating) secondArrangement() (q arrangeRequest, needed bool) {
	q = arrangeRequest{Create: true, Renamed: map[record.VolumeID]string{}}
	for id, x := range a.results {
		if x.Renamed != "" {
			q.Renamed[id] = x.Renamed
		}
	}
	q.IgnoreArchive = a.q.IgnoreArchive || a.found.Unread != "" && !a.found.Slow && len(q.Renamed) == 0
	return q, len(q.Renamed) > 0 || a.found.Slow && a.q.All || slices.ContainsFunc(a.found.Unmet, a.concerns)
}

// concerns reports whether the command's patterns select the archived volume whose missing or misnamed standby w
// describes.
func (a *activating) concerns(w backupmeta.Wish) bool { return matches(a.q.Volumes, nameOf(w)) }

// wishOf returns the finding that the standby l lacks its source's name, if there is such a finding.
func (a *activating) wishOf(l *local) (backupmeta.Wish, bool) {
	if i := slices.IndexFunc(a.found.Unmet, func(w backupmeta.Wish) bool { return w.Standby == l.ID }); i >= 0 {
		return a.found.Unmet[i], true
	}
	return backupmeta.Wish{}, false
}

// isClaimed reports whether an archived volume has this name and still lacks a standby of the same name.
func (a *activating) isClaimed(name string) bool {
	return slices.ContainsFunc(a.found.Unmet, func(w backupmeta.Wish) bool { return w.Name == name })
}

func isIDOf(word string, l *local) bool {
	return len(word) >= idDigitsMin && strings.HasPrefix(l.ID.String(), word)
}

// selects reports whether an argument of the command selects the volume l, by its name, its source's name or its UUID.
func (a *activating) selects(word string, l *local) bool {
	w, misnamed := a.wishOf(l)
	return matches([]string{word}, l.Name) || misnamed && matches([]string{word}, w.Name) || isIDOf(word, l)
}

// selectsExactly reports whether the operator has picked exactly this standby, by its UUID or by a name that no archived
// volume is waiting for. The standby is then activated even if its source has a different name.
func (a *activating) selectsExactly(l *local) bool {
	return slices.ContainsFunc(a.q.Volumes, func(word string) bool { return isIDOf(word, l) || word == l.Name && !a.isClaimed(word) })
}

// selection returns the standbys that the command selects. It includes volumes whose servers do not answer, because
// they may be standbys too.
func (a *activating) selection(ctx context.Context) (list []local) {
	locals := a.pollVolumes(ctx)
	here := newSite(a.server.Directory().Metadata(), locals)
	for _, v := range here.metadata.Volumes(directory.Living) {
		if len(backupmeta.Follows(here.metadata)) > 0 && here.isSilent(v.ID) {
			list = append(list, local{ID: v.ID, Name: v.Name})
		}
	}
	for _, l := range locals {
		if l.Standby != nil {
			l.Name = cmp.Or(a.found.Names[l.ID], l.Name) // this server may not know of a rename yet
			list = append(list, l)
		}
	}
	return slices.DeleteFunc(list, func(l local) bool {
		return !a.q.All && !slices.ContainsFunc(a.q.Volumes, func(word string) bool { return a.selects(word, &l) })
	})
}

// checkSelection returns an error if an argument of the command matches neither a standby nor an archived volume that
// should have one.
func (a *activating) checkSelection(ctx context.Context) error {
	if a.q.All {
		return nil
	}
	list := a.selection(ctx)
	for _, word := range a.q.Volumes {
		wanted := slices.ContainsFunc(a.found.Unmet, func(w backupmeta.Wish) bool { return matches([]string{word}, nameOf(w)) })
		if !wanted && !slices.ContainsFunc(list, func(l local) bool { return a.selects(word, &l) }) {
			return finding.Errorf("%w: no standby is called %s; see `%v`", server.ErrNotFound, word, finding.Run("status"))
		}
	}
	return nil
}

// activateSelected activates the selected volumes that have no result yet. For up to masterWait per volume, it waits
// for a master to be elected, and repeats a request whose answer was lost.
func (a *activating) activateSelected(ctx context.Context) {
	ends := map[record.VolumeID]time.Time{} // by volume, the deadline for waiting and retrying
	for {
		var due []local
		waits := false
		for _, l := range a.selection(ctx) {
			x, tried := a.results[l.ID]
			if _, seen := ends[l.ID]; !seen {
				ends[l.ID] = time.Now().Add(masterWait)
			}
			patient := time.Now().Before(ends[l.ID]) && ctx.Err() == nil
			switch {
			case tried && (!isOutcomeUnknown(x) || !patient), a.isHeldBack(&l):
			case patient && l.Master.IsZero():
				waits = true
			default:
				due = append(due, l)
			}
		}
		results := make([]activated, len(due))
		jobs.Each(due, commandsMax, func(i int, _ local) { results[i] = a.activate(ctx, &due[i]) })
		for i, l := range due {
			if _, tried := a.results[l.ID]; !tried && isOutcomeUnknown(results[i]) { // restart the deadline, because the attempt may have taken hours
				ends[l.ID] = time.Now().Add(masterWait)
			}
			a.results[l.ID] = results[i]
			waits = waits || isOutcomeUnknown(results[i])
		}
		if !waits || !clock.Sleep(ctx, activationRetry) && len(due) > 0 {
			return
		}
	}
}

// isOutcomeUnknown reports whether the outcome of a failed activation is unknown: the volume may be active, or may become active
// by itself.
func isOutcomeUnknown(x activated) bool { return x.Outcome == client.OutcomeUnknown }

// isHeldBack reports whether a standby must not be activated, because it has the wrong name and clients would mistake
// it for another volume.
func (a *activating) isHeldBack(l *local) bool {
	_, misnamed := a.wishOf(l)
	return l.Standby != nil && l.Standby.Phase == writers.Following && (misnamed || a.isClaimed(l.Name)) && !a.selectsExactly(l)
}

// activate asks the master of l once to activate it, and turns the answer into an entry of the report.
func (a *activating) activate(ctx context.Context, l *local) activated {
	about := client.Activation{Volume: l.Name, UUID: l.ID.String()}
	following := l.Standby != nil && l.Standby.Phase == writers.Following
	if following && slices.Contains(a.found.Spare, l.ID) && !a.selectsExactly(l) {
		about.Skipped = whySpare
		return activated{Activation: about}
	}
	_, misnamed := a.wishOf(l)
	earlier, again := a.results[l.ID]
	x, err := atMaster(ctx, a.Service, activateRoute, l, activateRequest{ActivateRequest: *a.q, Again: again,
		CheckName: !misnamed && !slices.Contains(a.found.Spare, l.ID) && !slices.ContainsFunc(a.q.Volumes, func(word string) bool { return isIDOf(word, l) })})
	if err != nil && l.Standby != nil && l.Standby.Phase == writers.Active && !l.Uncommitted {
		x = activation(l.Name, l.ID, l.Standby)
		err = nil
		x.Already = true
	}
	switch {
	case err == nil && x.Renamed != "":
		about.Failure = fmt.Sprintf("the standby's source has just been renamed to %s; repeat the command", x.Renamed)
		about.Outcome = client.OutcomeIncomplete
		return activated{Activation: about, Renamed: x.Renamed}
	case err == nil:
		if again && x.Already {
			x.Already = false
			x.Incomplete = "the master's first answer was lost; `" + finding.Run("events").Text + "` shows whether the standby got all writes from the archive"
		}
		x.Volume = l.Name
		return x
	case again && client.IsRefusal(err): // a refused retry does not show whether the earlier request took effect
		return earlier
	}
	about.Failure = err.Error()
	about.Cause = operation.FailureOf(err).Body.Cause
	about.Outcome = client.OutcomeOf(err)
	if begun := l.Standby != nil && (l.Standby.Phase == writers.Activating || l.Standby.Phase == writers.Active); begun && client.IsRefusal(err) {
		about.Outcome = client.OutcomeUnknown // the activation has begun, and the next master may finish it
	}
	if a.q.DryRun {
		about.Outcome = client.OutcomeRefused
	}
	return activated{Activation: about}
}

// report lists the result of each activation. It adds a failure for each selected archived volume that has no standby
// under its name.
func (a *activating) report() (r client.ActivateReport) {
	results := slices.SortedFunc(maps.Values(a.results), func(x, y activated) int { return cmp.Compare(x.Volume, y.Volume) })
	for _, x := range results {
		r.Volumes = append(r.Volumes, x.Activation)
		if len(x.WrongCopies) > 0 {
			r.Warnings = append(r.Warnings, fmt.Sprintf("the snapshots %s of %s may hold wrong blocks; to get one from the archive: %v",
				units.Some(x.WrongCopies, 5), x.Volume, finding.Run("backup restore", "NEW", "--source", fmt.Sprintf("%.8s", x.SourceUUID), "--at", "NAME")))
		}
		if len(x.Lacks) > 0 {
			r.Warnings = append(r.Warnings, fmt.Sprintf("%s lacks its source's snapshots %s; to get one from the archive: %v",
				x.Volume, units.Some(x.Lacks, 5), finding.Run("backup restore", "NEW", "--source", fmt.Sprintf("%.8s", x.SourceUUID), "--at", "NAME")))
		}
	}
	for _, w := range a.found.Unmet {
		name := a.found.Names[w.Standby]
		x := client.Activation{Volume: nameOf(w), SourceUUID: w.Source.String(), Outcome: client.OutcomeIncomplete}
		switch result, tried := a.results[w.Standby]; {
		case tried && result.Failure == "":
			r.Warnings = append(r.Warnings, fmt.Sprintf("%s keeps its name, although its source is called %s", result.Volume, w.Name))
			continue
		case tried, !a.concerns(w) && (name == "" || !matches(a.q.Volumes, name)):
			continue
		case w.Standby.IsZero():
			x.Failure = "it has no standby: " + w.Why
		default:
			x.Volume = cmp.Or(name, x.Volume)
			x.UUID = w.Standby.String()
			x.Failure = fmt.Sprintf("%s; or, to activate it as %s: %v", whyMisnamed(w), x.Volume, finding.Run("backup activate", fmt.Sprintf("%.8s", w.Standby)))
		}
		r.Volumes = append(r.Volumes, x)
	}
	slices.SortStableFunc(r.Volumes, func(x, y client.Activation) int { return cmp.Compare(x.Volume, y.Volume) })
	if len(a.found.Planned) > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("the standbys of %s would be created and filled first", units.Some(a.found.Planned, 5)))
	}
	if !a.q.All {
		return r
	}
	if n := a.found.Omitted; n > 0 {
		r.Volumes = append(r.Volumes, client.Activation{Volume: "*", Failure: whyOmitted(n), Outcome: client.OutcomeIncomplete})
	}
	if len(a.found.Unlisted) > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("the object store's lists lag, and do not show %s yet; repeat the command when they do", units.Some(a.found.Unlisted, 5)))
	}
	if a.found.Unread != "" {
		r.Warnings = append(r.Warnings, "the archive may have newer volumes and names: "+a.found.Unread)
	}
	return r
}

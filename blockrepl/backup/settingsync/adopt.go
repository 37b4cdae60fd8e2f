package settingsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: backup restore --all, backup follow and its job, and backup activate. Does: reads an archive's settings and
// audit trail, and stores what the cluster lacks. Goes to: the directory and the trail. It can be repeated at any point.

const (
	// entriesAtOnce bounds the entries of one message to the directory.
	entriesAtOnce = 256
	// These bounds let a report fit into the entry of a restore job.
	namesMax, warningsMax, textBytesMax = 5, 4, 600
)

// Adoption asks for the settings of an archive.
type Adoption struct {
	Archive
	settings.Volumes
	Clusters []string // whose settings are wanted
	Restore  bool     // this cluster restores the volumes, and is no standby site
	DryRun   bool
}

// NewAdoption returns an Adoption without clusters and volumes.
func NewAdoption(a Archive, dryRun bool) *Adoption {
	return &Adoption{Archive: a, DryRun: dryRun, Volumes: settings.Volumes{Projects: map[string]string{}, Movable: map[record.VolumeID]bool{}}}
}

// AddCluster asks for the settings of the cluster with that name.
func (a *Adoption) AddCluster(name string) {
	if !slices.Contains(a.Clusters, name) {
		a.Clusters = append(a.Clusters, name)
	}
}

// AddVolume notes that this cluster gets an archived volume, and so needs that volume's project. e may be nil.
func (a *Adoption) AddVolume(e *inventory.Entry) {
	if e != nil && e.ProjectID != "" && e.Removed.IsZero() {
		a.Projects[e.ProjectID] = e.Project
	}
}

// Result says what an Adoption has done, or would do.
type Result struct {
	Taken    []string
	Problems []settings.Problem
	Err      error // some settings are not taken over, and another attempt may succeed
}

// Run takes the settings over.
func (a *Adoption) Run(ctx context.Context, srv *server.Server) (r Result) {
	if len(a.Clusters) == 0 {
		return r
	}
	fragments, err := a.fragmentsOf(ctx, a.Clusters...)
	if err == nil {
		fragments, _ = archive.SplitFragments(fragments, srv.Wall())
		err = cmp.Or(a.adoptSettings(ctx, srv, fragments, &r), a.adoptTrail(ctx, srv, fragments, &r))
	}
	if isDenied(err) {
		r.Problems = append(r.Problems, settings.Problem{Text: "the projects, the revocations and the audit trail are left out: " + err.Error(),
			Next: finding.Manual("allow the keys to read settings/ in the archive"), Urgent: true})
	} else {
		r.Err = err
	}
	if len(r.Taken) > 0 && !a.DryRun {
		srv.Logger().Info("settings taken over from an archive", "archive", a.Store.String(), "taken", r.Taken)
	}
	return r
}

func (a *Adoption) adoptSettings(ctx context.Context, srv *server.Server, fragments []archive.Fragment, r *Result) error {
	archived, damage, err := a.mergeSettings(ctx, fragments)
	if err != nil {
		return err
	}
	r.noteDamage("the newest change of the projects or revocations may be missing", damage)
	d := srv.Directory()
	in := &settings.Input{Volumes: a.Volumes, Archived: archived, Replaces: a.Restore && slices.Contains(a.Clusters, srv.Cluster()),
		Servers: d.View().Where(func(directory.Seen) bool { return true }), Now: srv.Wall()}
	plan := settings.NewPlan(d.Metadata(), in)
	if !a.DryRun { // the revocations go first, because a project lets its certificates in
		if err := commit(ctx, d, slices.Concat(plan.Revocations, plan.Certificates, plan.Joins, plan.Bounds)); err != nil {
			return err
		}
	}
	var holders, pairs []string
	for _, e := range plan.Revocations {
		holders = append(holders, directory.As[directory.Revocation](e).Name)
	}
	for _, e := range plan.Joins {
		pairs = append(pairs, directory.As[directory.ProjectJoin](e).Pair)
	}
	r.noteTaken("revoked certificates", holders)
	if len(plan.Certificates) > 0 {
		r.Taken = append(r.Taken, "the list of certificates")
	}
	var bounded []string
	for _, e := range plan.Bounds {
		if p, found := d.Metadata().ProjectWithID(directory.As[directory.ProjectBound](e).ProjectID()); found && !slices.Contains(bounded, p.Name) { // a new project is noted below
			bounded = append(bounded, p.Name)
		}
	}
	r.noteTaken("bounds of projects", bounded)
	r.noteTaken("joins of project ids", pairs)
	if len(plan.Revisions) > 0 && !a.DryRun {
		if plan, err = storeProjects(ctx, srv, in); err != nil {
			return err
		}
	}
	r.noteTaken("new projects", plan.Created)
	r.noteTaken("changed projects", plan.Changed)
	r.noteTaken("removed projects", plan.Removed)
	r.Problems = append(r.Problems, plan.Problems...)
	return nil
}

// storeProjects plans again with the newest directory, and stores the projects of that plan.
func storeProjects(ctx context.Context, srv *server.Server, in *settings.Input) (plan *settings.Plan, _ error) {
	d := srv.Directory()
	defer d.LockProjects(ctx)()
	if err := reviseLocked(ctx, srv); err != nil {
		return nil, err
	}
	ctx = context.WithoutCancel(ctx) // a list without its revisions would count as a change in this cluster
	_, err := dirsync.Register[directory.ProjectList]{Directory: d, Tell: true}.Change(ctx, func(t *directory.Metadata) (directory.ProjectList, error) {
		plan = settings.NewPlan(t, in)
		return plan.List, nil
	})
	if err != nil {
		return nil, withoutFlag(err)
	}
	return plan, commit(ctx, d, plan.Revisions)
}

func commit(ctx context.Context, d *dirsync.Directory, entries []directory.Entry) error {
	for batch := range slices.Chunk(entries, entriesAtOnce) {
		if err := d.Commit(ctx, false, batch...); err != nil {
			return withoutFlag(err)
		}
	}
	return nil
}

// withoutFlag rewords a missing majority, because --no-majority does not apply to the settings.
func withoutFlag(err error) error {
	if few, ok := errors.AsType[*directory.NoMajorityError](err); ok {
		return fmt.Errorf("%s; %s", few.Reason(), few.Next())
	}
	return err
}

func (a *Adoption) adoptTrail(ctx context.Context, srv *server.Server, fragments []archive.Fragment, r *Result) error {
	lacked, err := a.lackedBy(srv.Audit(), fragments, srv.Wall())
	if len(lacked) > 0 && a.Restore { // the lines may be this cluster's own, which have not reached this server yet
		srv.Audit().CatchUp(ctx)
		lacked, err = a.lackedBy(srv.Audit(), fragments, srv.Wall())
	}
	imported := len(lacked)
	if imported > 0 && !a.DryRun {
		labels := a.byTag(a.Clusters)
		delete(labels, a.Key.Tag(srv.Cluster()))
		var damage error
		imported, damage, err = a.importTrail(ctx, srv.Audit(), lacked, labels)
		r.noteDamage("a part of the audit trail is missing", damage)
		srv.Audit().Spread(ctx)
	}
	if imported > 0 {
		r.Taken = append(r.Taken, "the audit trail")
	}
	return err
}

func (r *Result) noteTaken(what string, names []string) {
	if len(names) > 0 {
		names = slices.Compact(slices.Sorted(slices.Values(names)))
		r.Taken = append(r.Taken, plain.Cut(fmt.Sprintf("%s (%s)", what, units.Some(names, namesMax)), textBytesMax))
	}
}

func (r *Result) noteDamage(effect string, damage error) {
	if damage != nil {
		r.Problems = append(r.Problems, settings.Problem{Text: effect + ": " + damage.Error()})
	}
}

// Add adds the result for another archive.
func (r *Result) Add(other Result) {
	r.Taken = append(r.Taken, other.Taken...)
	r.Problems = append(r.Problems, other.Problems...)
	r.Err = cmp.Or(r.Err, other.Err)
}

// Report returns the result for a client, or nil if there is nothing to say.
func (r Result) Report() *client.AdoptedSettings {
	if len(r.Taken)+len(r.Problems) == 0 && r.Err == nil {
		return nil
	}
	report := &client.AdoptedSettings{Taken: r.Taken}
	for _, p := range r.Problems[:min(len(r.Problems), warningsMax)] {
		if p.Next.Text != "" {
			p.Text += "; " + p.Next.Text
		}
		report.Warnings = append(report.Warnings, plain.Cut(p.Text, textBytesMax))
	}
	if more := len(r.Problems) - warningsMax; more > 0 {
		report.Warnings = append(report.Warnings, fmt.Sprintf("%d further settings are not taken over", more))
	}
	if r.Err != nil {
		report.Failure = plain.Cut("the projects, the revocations or the audit trail may be incomplete: "+r.Err.Error(), textBytesMax)
	}
	return report
}

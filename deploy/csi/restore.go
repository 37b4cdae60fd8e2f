package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorewatch"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"google.golang.org/grpc/status"
)

// Comes from: the command restore. Does: has the servers run a restore job for all volumes or for one claim, and watches
// it. Goes to: commands.go, which prints the objects.

func (c *command) restore(ctx context.Context) error {
	switch {
	case c.cancel:
		r, err := c.admin.CancelRestoreJobs(ctx, client.CancelRestoreJobsRequest{IDs: c.args, NoMajority: c.noMajority, DryRun: c.dryRun})
		if err == nil {
			restorewatch.PrintCanceled(c.text(), &r, c.dryRun)
			err = c.printJSON(r)
		}
		return fromServers(err)
	case c.all && c.source != "":
		return fmt.Errorf("%w: --source is about one Kubernetes claim, and does not go with --all", errUsage)
	case c.all && c.project != "":
		return fmt.Errorf("%w: --project does not go with --all, which keeps the names of the volumes", errUsage)
	case !c.all:
		return c.restoreClaim(ctx)
	}
	q, err := c.request(c.at)
	if err != nil {
		return err
	}
	q.Patterns = c.args
	return c.printAfter(ctx, c.runJob(ctx, q))
}

// request returns the request for a restore job to the point in time at, with the flags that apply to any restore.
func (c *command) request(at string) (client.RestoreJobRequest, error) {
	at, err := moment(at)
	return client.RestoreJobRequest{ArchivePlace: c.archive, At: at, Cluster: c.ofCluster, Options: c.options.Values.With(nil),
		AcceptLoss: c.acceptLoss, IgnoreSpace: c.ignoreSpace, NoMajority: c.noMajority, VolumesOnly: c.volumesOnly, DryRun: c.dryRun}, err
}

// runJob starts a job, or joins the one that the same request has started, and waits for its end.
func (c *command) runJob(ctx context.Context, q client.RestoreJobRequest) error {
	for _, warning := range c.options.Warnings {
		fmt.Fprintln(c.remarks, "warning: "+warning)
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	w := restorewatch.Watcher{Admin: c.admin, Request: q, Out: c.text(), Warnings: c.remarks, Cancel: "blockrepl-csi restore --cancel"}
	job, err := w.Run(ctx)
	if job != nil {
		err = cmp.Or(err, c.printJSON(job))
	}
	return fromServers(err)
}

// claimPattern matches NAMESPACE/NAME as Kubernetes allows them.
var claimPattern = regexp.MustCompile(`^([a-z0-9](?:[-a-z0-9]{0,61}[a-z0-9])?)/([a-z0-9](?:[-.a-z0-9]{0,251}[a-z0-9])?)$`)

// restoreClaim makes a new volume and claim from a backup. The volume's name is a hash of the request, so that a repeated
// command finds the same volume, and a command for another point in time changes no volume that is in use.
func (c *command) restoreClaim(ctx context.Context) error {
	if len(c.args) != 1 || !claimPattern.MatchString(c.args[0]) {
		return fmt.Errorf("%w: restore needs --all, or the new Kubernetes claim as NAMESPACE/NAME; see blockrepl-csi restore --help", errUsage)
	}
	claim := c.args[0]
	source := cmp.Or(c.source, claim)
	pv := "restored-" + digest(claim+" "+source+" "+c.at, digestLength)
	source, snapshot, named := strings.Cut(source, "@")
	if named && (snapshot == "" || c.at != "") {
		return fmt.Errorf("%w: give the moment once: as --source NAME@SNAPSHOT, or with --at", errUsage)
	}
	q, err := c.request(cmp.Or(snapshot, c.at))
	if err != nil {
		return err
	}
	namespace, _, _ := strings.Cut(claim, "/")
	name, err := c.nameInProject(ctx, c.project, namespace, pv)
	if err != nil {
		return errors.New(status.Convert(err).Message())
	}
	switch holders, err := c.holdersOf(ctx, claim, name+client.PartialSuffix); {
	case err != nil:
		return err
	case slices.Contains(holders, name): // already restored; do not restore again, because a pod may use the volume by now
		return c.print(ctx, name)
	case len(holders) > 0 && strings.HasSuffix(holders[0], client.PartialSuffix):
		return fmt.Errorf("the Kubernetes claim %s is being restored into the volume %s; finish that restore, or remove the volume", claim, holders[0])
	case len(holders) == 0 && c.archiveErr != nil: // an unreachable volume may hold the claim
		return c.archiveErr
	case len(holders) > 0:
		return fmt.Errorf("the Kubernetes claim %s has the volume %s; restore to a claim with another name, or print this one: blockrepl-csi claims %[2]s", claim, holders[0])
	}
	from, r, err := c.findSource(ctx, source, q.At, name)
	if err != nil {
		return err
	}
	if r.Cut {
		return fmt.Errorf("%s: %w; use `blockrepl backup restore`, and write its objects as in existing.yaml", source, errCut)
	}
	r.PV = pv
	r.Volume = ""
	if name != volumeName(pv) {
		r.Volume = name
	}
	r.Released = false
	r.Ephemeral = false
	r.Request = ""
	r.Namespace, r.Claim, _ = strings.Cut(claim, "/")
	label := claimLabel(map[string]string{claimNamespaceKey: r.Namespace, claimNameKey: r.Claim})
	q.Volume = name
	q.SourceUUID = from
	q.Options = option.Values{option.Label: label}.With(q.Options)
	if err := c.runJob(ctx, q); err != nil || c.dryRun {
		return err
	}
	if err := c.setWithRetry(ctx, "", name, client.SetRequest{Claim: new(r.fitted().String())}); err != nil {
		return fmt.Errorf("volume %s is restored, but has no record of its Kubernetes claim; repeat the command: %w", name, err)
	}
	return c.print(ctx, name)
}

// holdersOf returns the names of the volumes whose record says that they are bound to the claim, leaving out the volume
// except.
func (c *command) holdersOf(ctx context.Context, claim, except string) (names []string, _ error) {
	s, notes, err := c.readNotes(ctx)
	if err != nil {
		return nil, err
	}
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		if r, _ := parseRecord(notes[v.UUID], finalName(v)); r != nil && r.bound() && r.claimName() == claim && v.Name != except {
			names = append(names, v.Name)
		}
	}
	return names, nil
}

// findSource returns the uuid and the claim record of the archived volume that source meant at the point in time at.
// source is a claim, a volume's name or a volume's id, and the servers decide which volume matches. target is the
// volume that the command creates.
func (c *command) findSource(ctx context.Context, source, at, target string) (string, *record, error) {
	list, err := c.admin.Archives(ctx, c.archive, "")
	if err != nil {
		return "", nil, err
	}
	var found client.ResolvedBackup
	for _, q := range resolveRequests(list.Volumes, source, at, target) {
		q.ArchivePlace = c.archive
		if found, err = c.admin.ResolveBackup(ctx, q); err == nil {
			break
		}
	}
	if err != nil {
		return "", nil, fmt.Errorf("find the backup of %s: %w", source, err)
	}
	for _, note := range found.Notes {
		fmt.Fprintln(c.remarks, note)
	}
	for _, v := range list.Volumes {
		if v.UUID == found.UUID && v.Project != "" && c.project == "" {
			fmt.Fprintf(c.remarks, "the backup belongs to project %s; to restore a claim into that project, add --project %[1]s\n", v.Project)
		}
	}
	r, err := archivedRecord(list.Volumes, found.UUID)
	if errors.Is(err, errNoRecord) { // the claim may have been recorded only in the volume that later replaced this one
		r, err = archivedRecord(list.Volumes, found.LatestUUID)
	}
	if err != nil {
		return "", nil, fmt.Errorf("volume %.8s in the archive: %w; use `blockrepl backup restore`, and write its objects as in existing.yaml", found.UUID, err)
	}
	return found.UUID, r, nil
}

// archivedRecord returns the record of the archived volume with a uuid.
func archivedRecord(list []client.ArchiveVolume, uuid string) (*record, error) {
	i := slices.IndexFunc(list, func(v client.ArchiveVolume) bool { return v.UUID == uuid })
	if i < 0 {
		return nil, errNoRecord
	}
	return parseRecord(list[i].Claim, list[i].Volume)
}

// resolveRequests returns the requests with which to ask the servers which archived volume source means; the first that
// succeeds counts. If source is a claim, the requests list the volumes that have had it, because only the driver can
// read claim records. A record says that a claim was released, but not when. So a bound volume is preferred to a
// released one, except for a time at which the bound volume did not exist.
func resolveRequests(list []client.ArchiveVolume, source, at, target string) []client.ResolveBackupRequest {
	all := client.ResolveBackupRequest{At: at}
	bound := client.ResolveBackupRequest{At: at}
	for _, v := range list {
		r, _ := parseRecord(v.Claim, v.Volume)
		if r != nil && r.claimName() == source || r == nil && v.Label == source && v.Volume != target {
			all.Among = append(all.Among, v.UUID)
			if r == nil || !r.Released {
				bound.Among = append(bound.Among, v.UUID)
			}
		}
	}
	switch {
	case len(all.Among) == 0:
		return []client.ResolveBackupRequest{{Name: source, At: at}}
	case len(bound.Among) == 0 || len(bound.Among) == len(all.Among):
		return []client.ResolveBackupRequest{all}
	case isTime(at):
		return []client.ResolveBackupRequest{all, bound}
	}
	return []client.ResolveBackupRequest{bound}
}

package backup

import (
	"cmp"
	"context"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// routes returns the routes about backups, restores and standbys.
func (s *service) routes() []operation.Route {
	address := operation.Parameter{Name: "url", Type: operation.Text, Summary: "The address of another archive than the server's own."}
	key := operation.Parameter{Name: "key", Type: operation.Text, Summary: "The path of that archive's key file, on the server's host."}
	asOf := operation.Parameter{Name: "as_of", Type: operation.Text, Summary: "Read a bucket with versioning as it was at this time, such as 2026-01-31T15:04:00Z."}
	return []operation.Route{{
		Pattern: "GET /v1/archive", Action: access.See, Filtered: true,
		Summary: "List the volumes in the archive, and the periods that can be restored.",
		Query:   []operation.Parameter{{Name: "volume", Type: operation.Text, Summary: "Only the volumes with this name or uuid."}, address, key, asOf},
		Handler: inArchive(s, s.listArchive),
		Needs:   operation.InQuery(func(q url.Values, n *operation.Needs) { n.Right(access.NamePath, q.Has("url"), q.Has("key")) }),
	}, {
		Pattern: "GET /v1/archive/verify", Action: access.See, Filtered: true,
		Summary: "Check that a volume's backups are complete.",
		Query:   []operation.Parameter{{Name: "volume", Type: operation.Text, Summary: "The volume's name or uuid. Required."}, {Name: "data", Type: operation.Flag, Summary: "Also download and check all data."}, address, key, asOf},
		Handler: inArchive(s, s.verifyArchive),
		Needs: operation.InQuery(func(q url.Values, n *operation.Needs) {
			n.Volume(operation.Archived, q.Get("volume"))
			n.Right(access.Read, q.Has("data"))
			n.Right(access.NamePath, q.Has("url"), q.Has("key"))
		}),
	}, {
		Pattern: "GET /v1/volumes/{name}/current-backup", Action: access.Watch, Forwardable: true, Lookup: operation.ConfirmedLookup,
		Summary: "Show the volume's newest record, and how far its backup has come.",
		Query: []operation.Parameter{
			{Name: "check", Type: operation.Flag, Summary: "Also audit the backup, and fail unless the store has all its objects and the volume has its last record."},
			{Name: "waited_ms", Type: operation.Number, Summary: "With check: accept an audit that began within this many milliseconds before the request."},
			{Name: "number", Type: operation.Number, Summary: "The field of that name in the previous verdict. Without it, the goal is the newest write."},
			{Name: "unproven_at", Type: operation.Number, Summary: "With number: the field of that name in the previous verdict."},
		},
		Handler: operation.RawOnVolume[client.CurrentBackup](s.serveCurrentBackup),
	}, {
		Pattern: "GET /v1/archive/pending-removals", Action: access.Watch, Filtered: true,
		Summary: "List the removed volumes that the archive may still show as existing, and say whether the archive lacks settings.",
		Handler: operation.Get(s.pendingRemovals),
	}, {
		Pattern: "POST " + client.ResolveBackupPath, Action: access.Restore, Filtered: true,
		Summary: "Find out which archived volume a name and a time mean.",
		Handler: operation.Here("resolve a backup", s.resolveBackup),
		Needs: operation.InBody(func(q *client.ResolveBackupRequest, n *operation.Needs) {
			n.Volume(operation.Archived, q.Name)
			for _, uuid := range q.Among {
				n.UUID(operation.Archived, uuid)
			}
			n.Place(q.ArchivePlace)
		}),
	}, {
		Pattern: "POST /v1/volumes/{name}/plan-restore", Action: access.Restore, Filtered: true, PathNames: operation.NewName, Lookup: operation.NoLookup,
		Summary: "Plan the restore of a backup into a volume that does not exist yet.",
		Handler: operation.AboutVolume(func(ctx context.Context, t operation.Target, q client.FromArchiveRequest) (client.FromArchiveReport, error) {
			return s.restorer.PlanRestore(ctx, t.Name, &q)
		}, nil),
		Needs: operation.InBody(restoreNeeds),
	}, {
		Name: "backup restore", Events: []client.EventKind{client.EventRestored},
		Pattern: "POST /v1/volumes/{name}/from-archive", Action: access.Restore, Filtered: true, Changes: true, Lookup: operation.ConfirmedLookup,
		Summary: "Restore a backup into an unused volume.",
		Handler: operation.OnVolume(operation.UnlessStandby(s.restorer.FromArchive)),
		Needs:   operation.InBody(restoreNeeds),
	}, {
		Name:    "backup restore",
		Pattern: "POST /v1/volumes/{name}/restore-backup", Action: access.Restore, Filtered: true, Changes: true, Internal: true,
		PathNames: operation.NewName, Lookup: operation.NoLookup,
		Summary: "Restore one volume, create it if necessary, and stream the steps as one JSON object a line. Programs start a job instead.",
		Handler: operation.Raw[client.RestoreJobRequest, client.RestoreUpdate](s.serveRestore),
		Needs: operation.InBody(func(q *client.RestoreJobRequest, n *operation.Needs) {
			n.Volume(operation.Archived, cmp.Or(q.Source, n.Volumes[0].Name))
			n.Place(q.ArchivePlace)
			n.Options(q.Options)
			n.Right(access.Override, q.AcceptLoss, q.IgnoreSpace, q.NoMajority)
		}),
	}, {
		Pattern: "GET /v1/volumes/{name}/restored", Action: access.Watch,
		Summary: "Show what a restore into the volume would overwrite.",
		Handler: operation.GetOnVolume(func(ctx context.Context, v *volume.Volume, _ url.Values) (client.Restored, error) {
			return restorer.Restored(ctx, v)
		}),
	}, {
		Name:    "backup restore start",
		Pattern: "POST " + client.RestoreJobsPath, Action: access.Restore, Filtered: true, Changes: true,
		Summary: "Start a job that restores one volume or many.",
		Handler: operation.Here("backup restore --all", s.startRestoreJob),
		Needs: operation.InBody(func(q *client.RestoreJobRequest, n *operation.Needs) {
			if q.SourceUUID != "" || q.Source != "" { // otherwise the job chooses among all volumes of the archive
				n.Volume(operation.NewName, q.Volume)
				n.UUID(operation.Archived, q.SourceUUID)
				n.Volume(operation.Archived, q.Source)
			}
			n.Place(q.ArchivePlace)
			n.Options(q.Options)
			n.Right(access.Override, q.AcceptLoss, q.IgnoreSpace, q.NoMajority)
		}),
	}, {
		Pattern: "GET " + client.RestoreJobsPath + "/{id}", Action: access.Watch, Filtered: true,
		Summary: "Show the progress of a restore job.",
		Handler: operation.Get(func(ctx context.Context, in *operation.Input) (client.RestoreJob, error) {
			return s.restores.Job(ctx, in.Path["id"])
		}),
	}, {
		Name:    "backup restore cancel",
		Pattern: "POST " + client.CancelRestoreJobsPath, Action: access.Restore, Filtered: true, Changes: true,
		Summary: "Cancel restore jobs.",
		Handler: operation.Here("backup restore --cancel", s.restores.Cancel),
		Needs:   operation.InBody(func(q *client.CancelRestoreJobsRequest, n *operation.Needs) { n.Right(access.Override, q.NoMajority) }),
	}, {
		Name:    "backup drill",
		Pattern: "POST /v1/volumes/{name}/drills", Action: access.Restore, Changes: true, Forwardable: true, Lookup: operation.ConfirmedLookup,
		Summary: "Restore the volume's backup into a temporary volume, and fail unless it passes the check.",
		Handler: operation.OnVolume(s.restorer.Drill),
		Needs: operation.InBody(func(q *client.DrillRequest, n *operation.Needs) {
			n.Right(access.Override, q.IgnoreSpace, q.NoMajority)
		}),
	}, {
		Name:    "backup remove",
		Pattern: "POST " + client.RemoveBackupPath, Action: access.ManageArchive, Changes: true,
		Summary: "Delete the backups of a volume that no longer exists.",
		Handler: operation.Here("backup remove", s.removeBackup),
		Needs:   operation.InBody(func(q *client.RemoveBackupRequest, n *operation.Needs) { n.Volume(operation.Archived, q.Volume) }),
	}, {
		Pattern: "GET " + client.ArchiveSettingPath, Action: access.ManageArchive,
		Summary: "Show the cluster's archive setting, and which archive each server uses.",
		Handler: operation.Get(func(ctx context.Context, _ *operation.Input) (client.ArchiveSetting, error) {
			return s.host.Server.ArchiveSetting().Show(ctx), nil
		}),
	}, {
		Name:    "backup follow",
		Pattern: "POST " + client.FollowPath, Action: access.ManageArchive, Changes: true,
		Summary: "Keep standbys of the volumes in an archive, or stop that. Fail if any volume fails.",
		Handler: operation.Here("backup follow", s.standby.Follow),
	}, {
		Name:    "project join",
		Pattern: "POST /v1/projects/{project}/join", Action: access.ManageProjects, Changes: true,
		Summary: "Give a project the id that another cluster has for the same project, or undo that.",
		Handler: operation.Here("project join", s.joinProject),
		Needs: operation.InBody(func(q *client.JoinProjectRequest, n *operation.Needs) {
			n.Place(q.ArchivePlace)
			n.Right(access.Override, q.NoMajority)
		}),
	}, {
		// An activation is for admins, because it may create and rename the standbys of every project.
		Name: "backup activate", Events: []client.EventKind{client.EventActivated},
		Pattern: "POST " + client.ActivatePath, Action: access.ManageArchive, Changes: true,
		Summary: "Make standbys writable. Fail if any volume fails.",
		Handler: operation.Here("backup activate", s.standby.Activate),
		Needs: operation.InBody(func(q *client.ActivateRequest, n *operation.Needs) {
			for _, name := range q.Volumes {
				n.Volume(operation.Living, name)
			}
			n.Right(access.Override, q.IgnoreArchive, q.AcceptLoss)
		}),
	}}
}

func restoreNeeds(q *client.FromArchiveRequest, n *operation.Needs) {
	n.Volume(operation.Archived, cmp.Or(q.Volume, n.Volumes[0].Name))
	if q.As != nil {
		n.Volume(operation.NewName, q.As.Name)
		n.Options(q.As.Options)
	}
	n.Place(q.ArchivePlace)
	n.Right(access.Override, q.AcceptLoss, q.IgnoreSpace)
}

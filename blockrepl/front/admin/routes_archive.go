package admin

import (
	"cmp"
	"context"
	"net/http"
	"net/url"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// archiveRoutes returns the routes about backups, restores and standbys.
func (d *API) archiveRoutes() []Route {
	address := Parameter{"url", Text, "The address of another archive than the server's own."}
	key := Parameter{"key", Text, "The path of that archive's key file, on the server's host."}
	asOf := Parameter{"as_of", Text, "Read a bucket with versioning as it was at this time, such as 2026-01-31T15:04:00Z."}
	return []Route{{
		Pattern: "GET /v1/archive", Action: access.See, Filtered: true,
		Summary: "List the volumes in the archive, and the periods that can be restored.",
		Query:   []Parameter{{"volume", Text, "Only the volumes with this name or uuid."}, address, key, asOf},
		Handler: inArchive(d, d.listArchive),
		needs:   inQuery(func(q url.Values, n *Needs) { n.right(access.NamePath, q.Has("url"), q.Has("key")) }),
	}, {
		Pattern: "GET /v1/archive/verify", Action: access.See, Filtered: true,
		Summary: "Check that a volume's backups are complete.",
		Query:   []Parameter{{"volume", Text, "The volume's name or uuid. Required."}, {"data", Flag, "Also download and check all data."}, address, key, asOf},
		Handler: inArchive(d, d.verifyArchive),
		needs: inQuery(func(q url.Values, n *Needs) {
			n.volume(Archived, q.Get("volume"))
			n.right(access.Read, q.Has("data"))
			n.right(access.NamePath, q.Has("url"), q.Has("key"))
		}),
	}, {
		Pattern: "GET /v1/volumes/{name}/current-backup", Action: access.Watch, forwardable: true, lookup: confirmedLookup,
		Summary: "Show the volume's newest record, and how far its backup has come.",
		Query: []Parameter{
			{"check", Flag, "Also audit the backup, and fail unless it is complete and the volume has its last record."},
			{"waited_ms", Number, "With check: accept an audit that began within this many milliseconds before the request."},
		},
		Handler: query[client.CurrentBackup](d, d.serveCurrentBackup),
	}, {
		Pattern: "GET /v1/archive/pending-removals", Action: access.Watch, Filtered: true,
		Summary: "List the removed volumes that the archive may still show as existing.",
		Handler: get(d.pendingRemovals),
	}, {
		Pattern: "POST " + client.ResolveBackupPath, Action: access.Restore, Filtered: true,
		Summary: "Find out which archived volume a name and a time mean.",
		Handler: here(d, "resolve a backup", d.resolveBackup),
		needs: inBody(func(q *client.ResolveBackupRequest, n *Needs) {
			n.volume(Archived, q.Name)
			for _, uuid := range q.Among {
				n.uuid(Archived, uuid)
			}
			n.place(q.ArchivePlace)
		}),
	}, {
		Pattern: "POST /v1/volumes/{name}/plan-restore", Action: access.Restore, Filtered: true, pathNames: NewName, lookup: noLookup,
		Summary: "Plan the restore of a backup into a volume that does not exist yet.",
		Handler: cluster(d, func(ctx context.Context, t target, q client.FromArchiveRequest) (client.FromArchiveReport, error) {
			return d.populate.PlanRestore(ctx, t.name, &q)
		}, nil),
		needs: inBody(restoreNeeds),
	}, {
		Pattern: "POST /v1/volumes/{name}/from-archive", Action: access.Restore, Filtered: true, Changes: true, lookup: confirmedLookup,
		Summary: "Restore a backup into an unused volume.",
		Handler: command(d, unlessStandby(d.populate.FromArchive)),
		needs:   inBody(restoreNeeds),
	}, {
		Pattern: "GET /v1/volumes/{name}/restored", Action: access.Watch,
		Summary: "Show what a restore into the volume would overwrite.",
		Handler: query[client.Restored](d, serveRestored),
	}, {
		Pattern: "POST " + client.RestoreJobsPath, Action: access.Restore, Filtered: true, Changes: true,
		Summary: "Start a job that restores one volume or many.",
		Handler: raw[client.RestoreJobRequest, client.RestoreJob](d.startRestoreJob),
		needs: inBody(func(q *client.RestoreJobRequest, n *Needs) {
			if q.SourceUUID != "" { // otherwise the job chooses among all volumes of the archive
				n.volume(NewName, q.Volume)
				n.uuid(Archived, q.SourceUUID)
			}
			n.place(q.ArchivePlace)
			n.options(q.Options)
			n.right(access.Override, q.AcceptLoss, q.IgnoreSpace, q.NoMajority)
		}),
	}, {
		Pattern: "GET " + client.RestoreJobsPath + "/{id}", Action: access.Watch, Filtered: true,
		Summary: "Show the progress of a restore job.",
		Handler: get(func(r *http.Request) (client.RestoreJob, error) {
			return d.restores.Job(r.Context(), r.PathValue("id"))
		}),
	}, {
		Pattern: "POST " + client.CancelRestoreJobsPath, Action: access.Restore, Filtered: true, Changes: true,
		Summary: "Cancel restore jobs.",
		Handler: here(d, "backup restore --cancel", d.restores.Cancel),
		needs:   inBody(func(q *client.CancelRestoreJobsRequest, n *Needs) { n.right(access.Override, q.NoMajority) }),
	}, {
		Pattern: "POST /v1/volumes/{name}/drill", Action: access.Restore, Changes: true, forwardable: true, lookup: confirmedLookup,
		Summary: "Restore the volume's backup into a temporary volume, and check it.",
		Handler: command(d, d.populate.Drill),
		needs:   inBody(func(q *client.DrillRequest, n *Needs) { n.right(access.Override, q.Force, q.IgnoreSpace, q.NoMajority) }),
	}, {
		Pattern: "POST " + client.RemoveBackupPath, Action: access.ManageArchive, Changes: true,
		Summary: "Delete the backups of a volume that no longer exists.",
		Handler: raw[client.RemoveBackupRequest, client.RemoveBackupReport](d.serveRemoveBackup),
		needs:   inBody(func(q *client.RemoveBackupRequest, n *Needs) { n.volume(Archived, q.Volume) }),
	}, {
		Pattern: "GET " + client.ArchiveSettingPath, Action: access.ManageArchive,
		Summary: "Show the cluster's archive setting, and which archive each server uses.",
		Handler: get(func(r *http.Request) (client.ArchiveSetting, error) {
			return d.server.ArchiveSetting().Show(r.Context()), nil
		}),
	}, {
		// The body counts as secret, because a refused request may have a secret in the place of a path.
		Pattern: "POST " + client.ArchiveSettingPath, Action: access.ManageArchive, Changes: true, Secret: true,
		Summary: "Change or clear the cluster's archive setting, after the servers have tried it.",
		Handler: here(d, "backup archive set", d.setArchive),
	}, {
		Pattern: "POST " + client.FollowPath, Action: access.ManageArchive, Changes: true,
		Summary: "Keep standbys of the volumes in an archive, or stop that.",
		Handler: here(d, "backup follow", d.standby.Follow),
	}, {
		// An activation is for admins, because it may create and rename the standbys of every project.
		Pattern: "POST " + client.ActivatePath, Action: access.ManageArchive, Changes: true,
		Summary: "Make standbys writable.",
		Handler: here(d, "backup activate", d.standby.Activate),
		needs: inBody(func(q *client.ActivateRequest, n *Needs) {
			for _, name := range q.Volumes {
				n.volume(Living, name)
			}
			n.right(access.Override, q.IgnoreArchive, q.AcceptLoss)
		}),
	}}
}

func restoreNeeds(q *client.FromArchiveRequest, n *Needs) {
	n.volume(Archived, cmp.Or(q.Volume, n.Volumes[0].Name))
	if q.As != nil {
		n.volume(NewName, q.As.Name)
		n.options(q.As.Options)
	}
	n.place(q.ArchivePlace)
	n.right(access.Override, q.AcceptLoss, q.IgnoreSpace)
}

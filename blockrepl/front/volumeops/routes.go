package volumeops

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

const snapshotsPattern = "GET /v1/volumes/{name}/bookmarks"

// routes returns the routes that a volume's user needs, besides the resources.
func (s *service) routes() []operation.Route {
	cloned := operation.InBody(func(q *client.CloneRequest, n *operation.Needs) {
		n.Cloned = q.At
		n.Volume(operation.NewName, q.To)
		n.Options(q.Options)
		n.Right(access.Override, q.IgnoreSpace, q.NoMajority)
	})
	return []operation.Route{{
		Name: "volume undelete", Events: []client.EventKind{client.EventRestored},
		Pattern: "POST /v1/volumes/{name}/restore", Action: access.Restore, Changes: true, PathNames: operation.Removed, Lookup: operation.NoLookup,
		Summary: "Bring back a volume that was removed a short time ago.",
		Handler: operation.AboutVolume(s.restore, func(t operation.Target) bool { return s.host.Server.Lifecycle().Restores(t.Name) }).Around(s.lastRemoved),
		Needs:   operation.InBody(func(q *client.RestoreRequest, n *operation.Needs) { n.Right(access.Override, q.NoMajority) }),
	}, {
		Name:    "volume init",
		Pattern: "POST /v1/volumes/{name}/init", Action: access.Import, Changes: true, Lookup: operation.ConfirmedLookup,
		Summary: "Give a volume its first content.",
		Handler: operation.OnVolume(operation.UnlessStandby(s.init)),
		Needs: operation.InBody(func(q *client.InitRequest, n *operation.Needs) {
			n.Right(access.NamePath, q.From != "")
			n.Right(access.Override, q.Raw, q.IgnoreSpace)
		}),
	}, {
		Pattern: "GET /v1/volumes/{name}/presence", Action: access.See, PathNames: operation.LivingOrRemoved, Lookup: operation.NoLookup,
		Summary: "Find out whether a volume is gone from all servers.",
		Handler: operation.Get(s.presence),
		Absent:  client.Presence{Gone: true, Silent: []string{}},
	}, {
		Name:    "snapshot create",
		Pattern: "POST /v1/bookmarks", Action: access.Snapshot, Changes: true,
		Summary: "Take or remove a snapshot of several volumes at one instant.",
		Cases: []operation.Case{
			operation.When(func(q *client.GroupSnapshotRequest) bool { return q.Remove }, "snapshot remove", client.EventSnapshotRemoved),
		},
		Handler: operation.Here("bookmark", s.snapshotGroup),
		Needs: operation.InBody(func(q *client.GroupSnapshotRequest, n *operation.Needs) {
			for _, name := range q.Volumes {
				n.Volume(operation.Living, name)
			}
		}),
	}, {
		Pattern: snapshotsPattern, Action: access.See, Forwardable: true,
		Summary: "List a volume's snapshots.",
		Query:   []operation.Parameter{{Name: "at", Type: operation.Text, Summary: "Also find this moment: a record's number, a time, or an age such as -15m."}},
		Handler: operation.GetOnVolume(listSnapshots),
	}, {
		Pattern: "GET /v1/volumes/{name}/diff", Action: access.See, Forwardable: true,
		Summary: "List the ranges that differ between two states of a volume.",
		Query: []operation.Parameter{
			{Name: "from", Type: operation.Text, Summary: "The earlier snapshot. Required. NAME@NUMBER names a removed snapshot of Kubernetes or Proxmox; the list then also has later changes."},
			{Name: "to", Type: operation.Text, Summary: "The later snapshot. Without it, the present."},
			{Name: "off", Type: operation.Number, Summary: "The offset in bytes at which the list begins."},
		},
		Handler: operation.GetOnVolume(diff),
	}, {
		Name: "volume clone", Events: []client.EventKind{client.EventCreated, client.EventRenamed, client.EventCloned},
		Pattern: clonesPattern, Action: access.Clone, Changes: true, StartsJob: true, Lookup: operation.ConfirmedLookup,
		Summary: "Start a job that makes a new volume from a snapshot or an earlier moment.",
		Query:   []operation.Parameter{operation.Wait},
		Handler: s.cloneHandler(),
		Needs:   cloned,
	}, {
		Name:    "volume clone",
		Pattern: "POST /v1/servers/{server}/volumes/{name}/clones", Action: access.Clone, Changes: true, StartsJob: true, Internal: true, Lookup: operation.NoLookup,
		Summary: "Clone a volume as a named server has it.",
		Query:   []operation.Parameter{operation.Wait},
		Handler: s.cloneHandler(),
		Needs:   cloned,
	}, {
		Name: "snapshot rollback", Events: []client.EventKind{client.EventRolledBack},
		Pattern: "POST " + volumePath + "/rollbacks", Action: access.RollBack, Changes: true, StartsJob: true, Forwardable: true, Lookup: operation.ConfirmedLookup,
		Summary: "Start a job that returns a volume to a snapshot or an earlier moment.",
		Query:   []operation.Parameter{operation.Wait},
		Handler: operation.OnVolume(operation.UnlessStandby(s.rollBack)).Around(s.certain).Around(s.rollBackAsJob),
		Needs: operation.InBody(func(q *client.RollbackRequest, n *operation.Needs) {
			n.Right(access.Override, q.AcceptLoss, q.IgnoreSpace, q.Disconnect)
		}),
	}, {
		Pattern: "GET /v1/jobs/{id}", Action: access.Watch, Filtered: true,
		Summary: "Read the job of a clone or a rollback. If the job has failed, the answer is its error.",
		Handler: operation.Get(s.getJob),
	}, {
		Name:    "volume fence",
		Pattern: "POST /v1/volumes/{name}/fence", Action: access.Attach, Changes: true, Forwardable: true,
		Summary: "Show or raise a client's fencing token.",
		Cases: []operation.Case{
			operation.Unaudited(func(q *client.FenceRequest) bool { return q.Token == 0 }), // it only asks for the token
		},
		Handler: operation.OnVolume(operation.UnlessStandby(s.fence)),
	}, {
		Name:    "volume release",
		Pattern: "POST /v1/volumes/{name}/release", Action: access.Attach, Changes: true, Forwardable: true,
		Summary: "Free a volume whose client's host is dead.",
		Handler: operation.OnVolume(operation.UnlessStandby(s.release)),
		Needs:   operation.InBody(func(q *client.ReleaseRequest, n *operation.Needs) { n.Right(access.Override, q.Disconnect) }),
	}, {
		Name:    "volume admit",
		Pattern: "POST /v1/volumes/{name}/admit", Action: access.Attach, Changes: true, Forwardable: true,
		Summary: "Let a barred client write again.",
		Handler: operation.OnVolume(s.admitClient),
	}}
}

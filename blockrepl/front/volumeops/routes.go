package volumeops

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

const bookmarksPattern = "GET /v1/volumes/{name}/bookmarks"

// cloneAtPattern is the route of a clone whose first step runs on a named server.
const cloneAtPattern = "POST /v1/servers/{server}/volumes/{name}/clone"

// routes returns the routes that a volume's user needs.
func (s *service) routes() []operation.Route {
	cloneQuery := []operation.Parameter{
		{Name: "wait", Type: operation.Flag, Summary: "Run the whole clone, and stream its progress as one JSON object a line. Otherwise only NAME.partial is created."},
		{Name: "replace", Type: operation.Flag, Summary: "With wait: the clone may replace an unfinished one of that name."},
	}
	cloneNeeds := operation.InBody(func(q *client.CloneRequest, n *operation.Needs) {
		n.Cloned = q.At
		n.Volume(operation.NewName, q.To)
		n.Options(q.Options)
		n.Right(access.Override, q.Force, q.IgnoreSpace, q.NoMajority)
	})
	return []operation.Route{{
		Name: "volume create", Events: []client.EventKind{client.EventCreated},
		Pattern: "POST /v1/volumes/{name}/create", Action: access.Create, Changes: true, PathNames: operation.NewName, Lookup: operation.NoLookup,
		Summary: "Create a volume.", ReplacedBy: "PUT " + volumePath,
		Handler: operation.AboutVolume(s.create, nil),
		Needs: operation.InBody(func(q *client.CreateRequest, n *operation.Needs) {
			n.UUID(operation.Living, q.CloneOf)
			// An import gives NAME.partial the image file that NAME would get by default, which names no place.
			n.Right(access.NamePath, q.Image != "" && q.Image != access.BaseName(n.Volumes[0].Name)+".img")
			n.Right(access.Override, q.Force, q.IgnoreSpace, q.NoMajority)
		}),
	}, {
		Name: "volume remove", Events: []client.EventKind{client.EventRemoved},
		Pattern: "POST /v1/volumes/{name}/remove", Action: access.Remove, Changes: true, PathNames: operation.LivingOrRemoved, Lookup: operation.NoLookup,
		Summary: "Remove a volume.", ReplacedBy: "DELETE " + volumePath,
		Handler: operation.AboutVolume(s.remove, s.removesHere),
		Needs: operation.InBody(func(q *client.RemoveRequest, n *operation.Needs) {
			n.Right(access.ManageCopies, q.Copy)
			n.Right(access.Override, q.Force, q.Disconnect, q.NoMajority, q.AcceptLoss)
		}),
	}, {
		Name: "volume undelete", Events: []client.EventKind{client.EventRestored},
		Pattern: "POST /v1/volumes/{name}/restore", Action: access.Restore, Changes: true, PathNames: operation.Removed, Lookup: operation.NoLookup,
		Summary: "Bring back a volume that was removed a short time ago.",
		Handler: operation.AboutVolume(s.restore, func(t operation.Target) bool { return s.host.Server.Lifecycle().Restores(t.Name) }).Around(s.lastRemoved),
		Needs:   operation.InBody(func(q *client.RestoreRequest, n *operation.Needs) { n.Right(access.Override, q.Force) }),
	}, {
		Name: "volume rename", Events: []client.EventKind{client.EventRenamed},
		Pattern: "POST /v1/volumes/{name}/rename", Action: access.Rename, Changes: true, Lookup: operation.ConfirmedLookup,
		Summary: "Rename a volume.", ReplacedBy: "PATCH " + volumePath,
		Handler: operation.AboutVolume(s.renameForOperator, s.host.IsLocal),
		Needs: operation.InBody(func(q *client.RenameRequest, n *operation.Needs) {
			n.Volume(operation.NewName, q.To)
			n.Right(access.Override, q.Force, q.KeepShares)
		}),
	}, {
		Name: "volume resize", Events: []client.EventKind{client.EventResized},
		Pattern: "POST /v1/volumes/{name}/resize", Action: access.Resize, Changes: true, Forwardable: true, Repeatable: true,
		Summary: "Enlarge a volume.", ReplacedBy: "PATCH " + volumePath,
		Handler: operation.OnVolume(operation.UnlessStandby(s.resize)).Finishing(s.announceSize),
		Needs: operation.InBody(func(q *client.ResizeRequest, n *operation.Needs) {
			n.Right(access.Override, q.Force, q.IgnoreSpace, q.NoMajority)
		}),
	}, {
		Name: "volume set", Events: []client.EventKind{client.EventOptions, client.EventSettings, client.EventPlacement},
		Pattern: "POST /v1/volumes/{name}/set", Action: access.Set, Changes: true, Forwardable: true, Repeatable: true,
		Summary: "Change a volume's options.", ReplacedBy: "PATCH " + volumePath,
		Handler: operation.OnVolume(s.set),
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
		Pattern: "POST /v1/volumes/{name}/bookmark", Action: access.Snapshot, Changes: true, Forwardable: true, Repeatable: true,
		Summary: "Take, hold, release or remove a snapshot.", ReplacedBy: "PUT " + snapshotPath,
		Cases: []operation.Case{
			operation.When(func(q *client.BookmarkRequest) bool { return q.Remove }, "snapshot remove", client.EventBookmarkRemoved),
			operation.When(func(q *client.BookmarkRequest) bool { return q.Existing && q.Hold }, "snapshot hold"),
			operation.When(func(q *client.BookmarkRequest) bool { return q.Existing }, "snapshot release"),
		},
		Handler: operation.OnVolume(s.snapshot),
	}, {
		Name:    "snapshot create",
		Pattern: "POST /v1/bookmarks", Action: access.Snapshot, Changes: true,
		Summary: "Take or remove a snapshot of several volumes at one instant.",
		Cases: []operation.Case{
			operation.When(func(q *client.GroupBookmarkRequest) bool { return q.Remove }, "snapshot remove", client.EventBookmarkRemoved),
		},
		Handler: operation.Here("bookmark", s.snapshotGroup),
		Needs: operation.InBody(func(q *client.GroupBookmarkRequest, n *operation.Needs) {
			for _, name := range q.Volumes {
				n.Volume(operation.Living, name)
			}
		}),
	}, {
		Pattern: bookmarksPattern, Action: access.See, Forwardable: true,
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
		Name: "snapshot rollback", Events: []client.EventKind{client.EventRolledBack},
		Pattern: "POST /v1/volumes/{name}/rollback", Action: access.RollBack, Changes: true, Forwardable: true, Lookup: operation.ConfirmedLookup,
		Summary: "Return a volume to a snapshot or an earlier moment.", ReplacedBy: rollbacksPattern,
		Handler: operation.OnVolume(operation.UnlessStandby(s.populate.RollBack)),
		Needs: operation.InBody(func(q *client.RollbackRequest, n *operation.Needs) {
			n.Right(access.Override, q.Force, q.AcceptLoss, q.IgnoreSpace, q.Disconnect)
		}),
	}, {
		Name: "volume clone", Events: []client.EventKind{client.EventCreated, client.EventRemoved, client.EventRenamed},
		Pattern: "POST /v1/volumes/{name}/clone", Action: access.Clone, Changes: true, Lookup: operation.ConfirmedLookup,
		Summary: "Make a new volume from a snapshot or an earlier moment.", ReplacedBy: clonesPattern,
		Query:   cloneQuery,
		Handler: operation.Raw[client.CloneRequest, client.CloneReport](s.serveClone).Or(operation.TypeOf[client.CloneUpdate]()),
		Needs:   cloneNeeds,
	}, {
		Name: "volume clone", Events: []client.EventKind{client.EventCreated, client.EventRemoved, client.EventRenamed},
		Pattern: cloneAtPattern, Action: access.Clone, Changes: true, Internal: true, Lookup: operation.NoLookup,
		Summary: "Clone a volume as a named server has it.",
		Query:   cloneQuery,
		Handler: operation.Raw[client.CloneRequest, client.CloneReport](s.serveCloneAt).Or(operation.TypeOf[client.CloneUpdate]()),
		Needs:   cloneNeeds,
	}, {
		Name:    "volume clone",
		Pattern: "POST /v1/volumes/{name}/whole-clone", Action: access.Clone, Changes: true, Internal: true, Lookup: operation.ConfirmedLookup,
		Summary: "Run a whole clone, as a job does.",
		Handler: operation.AboutVolume(s.cloneWhole, nil),
		Needs:   cloneNeeds,
	}, {
		Name:    "volume clone",
		Pattern: clonesPattern, Action: access.Clone, Changes: true, Adapter: true, Lookup: operation.ConfirmedLookup,
		Summary: "Start a job that makes a new volume from a snapshot or an earlier moment.",
		Handler: operation.Resource(s.startClone),
		Needs:   operation.InBody(func(q *client.CloneRequest, n *operation.Needs) { n.Cloned = q.At }),
	}, {
		Name:    "snapshot rollback",
		Pattern: rollbacksPattern, Action: access.RollBack, Changes: true, Adapter: true, Lookup: operation.ConfirmedLookup,
		Summary: "Start a job that returns a volume to a snapshot or an earlier moment.",
		Handler: operation.Resource(s.startRollback),
	}, {
		Pattern: "GET /v1/jobs/{id}", Action: access.Watch, Filtered: true,
		Summary: "Read the job of a clone or a rollback. If the job has failed, the answer is its error.",
		Handler: operation.Get(s.getJob),
	}, {
		Name:    "volume fill",
		Pattern: "POST /v1/volumes/{name}/fill", Action: access.Clone, Changes: true, Internal: true,
		Summary: "Copy the next part of a clone's content.",
		Handler: step(s, s.populate.Fill),
		Needs:   operation.InBody(func(q *client.FillRequest, n *operation.Needs) { n.Volume(operation.Living, q.Source) }),
	}, {
		Name:    "volume fence",
		Pattern: "POST /v1/volumes/{name}/fence", Action: access.Attach, Changes: true, Forwardable: true,
		Summary: "Show or raise a client's fencing token.",
		Cases: []operation.Case{
			operation.Unaudited(func(q *client.FenceRequest) bool { return q.Token == 0 }), // it only asks for the token
		},
		Handler: operation.OnVolume(operation.UnlessStandby(s.fence)),
	}, {
		Name:    "volume admit",
		Pattern: "POST /v1/volumes/{name}/admit", Action: access.Attach, Changes: true, Forwardable: true,
		Summary: "Let a barred client write again.",
		Handler: operation.OnVolume(s.admitClient),
	}}
}

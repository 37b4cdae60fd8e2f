package admin

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// cloneAtPattern is the route of a clone whose first step runs on a named server.
const cloneAtPattern = "POST /v1/servers/{server}/volumes/{name}/clone"

// volumeRoutes returns the routes that a volume's user needs.
func (d *API) volumeRoutes() []Route {
	cloneQuery := []Parameter{
		{"wait", Flag, "Run the whole clone, and stream its progress as one JSON object a line. Otherwise only NAME.partial is created."},
		{"replace", Flag, "With wait: the clone may replace an unfinished one of that name."},
	}
	cloneNeeds := inBody(func(q *client.CloneRequest, n *Needs) {
		n.volume(NewName, q.To)
		n.options(q.Options)
		n.right(access.Override, q.Force, q.IgnoreSpace, q.NoMajority)
	})
	return []Route{{
		Pattern: "POST /v1/volumes/{name}/create", Action: access.Create, Changes: true, pathNames: NewName, lookup: noLookup,
		Summary: "Create a volume.",
		Handler: cluster(d, d.create, nil),
		needs: inBody(func(q *client.CreateRequest, n *Needs) {
			n.uuid(Living, q.CloneOf)
			// An import gives NAME.partial the image file that NAME would get by default, which names no place.
			n.right(access.NamePath, q.Image != "" && q.Image != access.BaseName(n.Volumes[0].Name)+".img")
			n.right(access.Override, q.Force, q.IgnoreSpace, q.NoMajority)
		}),
	}, {
		Pattern: "POST /v1/volumes/{name}/remove", Action: access.Remove, Changes: true, pathNames: LivingOrRemoved, lookup: noLookup,
		Summary: "Remove a volume.",
		Handler: cluster(d, d.remove, d.removesHere),
		needs: inBody(func(q *client.RemoveRequest, n *Needs) {
			n.right(access.ManageCopies, q.Copy)
			n.right(access.Override, q.Force, q.Disconnect, q.NoMajority, q.AcceptLoss)
		}),
	}, {
		Pattern: "POST /v1/volumes/{name}/restore", Action: access.Restore, Changes: true, pathNames: Removed, lookup: noLookup,
		Summary: "Bring back a volume that was removed a short time ago.",
		Handler: d.lastRemoved(cluster(d, d.restore, func(t target) bool { return d.server.Lifecycle().Restores(t.name) })),
		needs:   inBody(func(q *client.RestoreRequest, n *Needs) { n.right(access.Override, q.Force) }),
	}, {
		Pattern: "POST /v1/volumes/{name}/rename", Action: access.Rename, Changes: true, lookup: confirmedLookup,
		Summary: "Rename a volume.",
		Handler: cluster(d, d.renameForOperator, d.isLocal),
		needs: inBody(func(q *client.RenameRequest, n *Needs) {
			n.volume(NewName, q.To)
			n.right(access.Override, q.Force)
		}),
	}, {
		Pattern: "POST /v1/volumes/{name}/resize", Action: access.Resize, Changes: true, forwardable: true, repeatable: true,
		Summary: "Enlarge a volume.",
		Handler: command(d, unlessStandby(d.resize)),
		needs: inBody(func(q *client.ResizeRequest, n *Needs) {
			n.right(access.Override, q.Force, q.IgnoreSpace, q.NoMajority)
		}),
	}, {
		Pattern: "POST /v1/volumes/{name}/set", Action: access.Set, Changes: true, forwardable: true, repeatable: true,
		Summary: "Change a volume's options.",
		Handler: command(d, d.setWithinCeilings),
	}, {
		Pattern: "POST /v1/volumes/{name}/init", Action: access.Import, Changes: true, lookup: confirmedLookup,
		Summary: "Give a volume its first content.",
		Handler: command(d, unlessStandby(unlessShared(d, d.init))),
		needs: inBody(func(q *client.InitRequest, n *Needs) {
			n.right(access.NamePath, q.From != "")
			n.right(access.Override, q.Raw, q.IgnoreSpace)
		}),
	}, {
		Pattern: "POST /v1/volumes/{name}/fence", Action: access.Attach, Changes: true, forwardable: true,
		Summary: "Show or raise a client's fencing token.",
		Handler: command(d, unlessStandby(d.fence)),
	}, {
		Pattern: "POST /v1/volumes/{name}/admit", Action: access.Attach, Changes: true, forwardable: true,
		Summary: "Let a barred client write again.",
		Handler: command(d, d.admitClient),
	}, {
		Pattern: "GET /v1/volumes/{name}/presence", Action: access.See, pathNames: LivingOrRemoved, lookup: noLookup,
		Summary: "Find out whether a volume is gone from all servers.",
		Handler: raw[none, client.Presence](d.presence),
		absent:  client.Presence{Gone: true, Silent: []string{}},
	}, {
		Pattern: "POST /v1/volumes/{name}/bookmark", Action: access.Snapshot, Changes: true, forwardable: true, repeatable: true,
		Summary: "Take, hold, release or remove a snapshot.",
		Handler: command(d, d.snapshot),
	}, {
		Pattern: "POST /v1/bookmarks", Action: access.Snapshot, Changes: true,
		Summary: "Take or remove a snapshot of several volumes at one instant.",
		Handler: here(d, "bookmark", d.snapshotGroup),
		needs: inBody(func(q *client.GroupBookmarkRequest, n *Needs) {
			for _, name := range q.Volumes {
				n.volume(Living, name)
			}
		}),
	}, {
		Pattern: "GET /v1/volumes/{name}/bookmarks", Action: access.See, forwardable: true,
		Summary: "List a volume's snapshots.",
		Query:   []Parameter{{"at", Text, "Also find this moment: a record's number, a time, or an age such as -15m."}},
		Handler: query[client.BookmarkList](d, serveSnapshots),
	}, {
		Pattern: "GET /v1/volumes/{name}/diff", Action: access.See, forwardable: true,
		Summary: "List the ranges that differ between two states of a volume.",
		Query: []Parameter{
			{"from", Text, "The earlier snapshot. Required. NAME@NUMBER names a removed snapshot of Kubernetes or Proxmox; the list then also has later changes."},
			{"to", Text, "The later snapshot. Without it, the present."},
			{"off", Number, "The offset in bytes at which the list begins."},
		},
		Handler: query[client.DiffReport](d, serveDiff),
	}, {
		Pattern: "POST /v1/volumes/{name}/rollback", Action: access.RollBack, Changes: true, forwardable: true, lookup: confirmedLookup,
		Summary: "Return a volume to a snapshot or an earlier moment.",
		Handler: command(d, unlessStandby(unlessShared(d, d.populate.RollBack))),
		needs: inBody(func(q *client.RollbackRequest, n *Needs) {
			n.right(access.Override, q.Force, q.AcceptLoss, q.IgnoreSpace, q.Disconnect)
		}),
	}, {
		Pattern: "POST /v1/volumes/{name}/clone", Action: access.Clone, Changes: true, lookup: confirmedLookup,
		Summary: "Make a new volume from a snapshot or an earlier moment.",
		Query:   cloneQuery,
		Handler: raw[client.CloneRequest, client.CloneReport](d.serveClone).or(typeOf[client.CloneUpdate]()),
		needs:   cloneNeeds,
	}, {
		Pattern: cloneAtPattern, Action: access.Clone, Changes: true, Internal: true, lookup: noLookup,
		Summary: "Clone a volume as a named server has it.",
		Query:   cloneQuery,
		Handler: raw[client.CloneRequest, client.CloneReport](d.serveCloneAt).or(typeOf[client.CloneUpdate]()),
		needs:   cloneNeeds,
	}, {
		Pattern: "POST /v1/volumes/{name}/fill", Action: access.Clone, Changes: true, Internal: true,
		Summary: "Copy the next part of a clone's content.",
		Handler: step(d, d.populate.Fill),
		needs:   inBody(func(q *client.FillRequest, n *Needs) { n.volume(Living, q.Source) }),
	}}
}

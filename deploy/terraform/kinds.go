package main

import (
	"cmp"
	"context"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// kind is one type of resource. Its fields have the names that the API gives them, unless its calls rename them.
type kind struct {
	name                    string
	fields                  fields
	importID                []string // the fields in the id of an import, which are separated by slashes
	byUUID                  bool     // the calls reach nothing in another cluster, so what they find is right even if all servers were replaced
	get, put, patch, delete call
	defaults                func(all fields, config, seen object) object
	defaultInputs           map[string][]string // for each default that depends on other arguments, their names
	// obstacles lists the causes of the refusals that another change of the same plan may remove, as a larger quota does.
	obstacles []client.Cause
}

type call func(context.Context, *client.Client, request) (object, error)

type request struct {
	at    object // says which resource is meant: its state, or the plan of a new one
	body  object
	flags client.ChangeFlags
}

// names maps the name of an attribute to its place in the API's JSON, such as "quota.iops".
type names map[string]string

// typed makes a call from a function that has the types of package client.
func typed[Body, Answer any](renamed names, do func(context.Context, *client.Client, request, Body) (Answer, error)) call {
	return func(ctx context.Context, c *client.Client, q request) (object, error) {
		body, err := bodyOf[Body](renamed, q.body)
		if err != nil {
			return nil, err
		}
		result, err := do(ctx, c, q, body)
		if err != nil {
			return nil, err
		}
		answer, err := convert[object](result)
		if err != nil {
			return nil, err
		}
		for name, path := range renamed {
			parent, key := place(answer, path)
			answer[name] = parent[key]
		}
		return answer, nil
	}
}

// bodyOf converts attributes into the body of a request.
func bodyOf[Body any](renamed names, attributes object) (Body, error) {
	sent := object{}
	for name, value := range attributes {
		parent, key := place(sent, cmp.Or(renamed[name], name))
		parent[key] = value
	}
	body, err := convert[Body](sent)
	if err != nil {
		return body, invalid("%v", err)
	}
	return body, nil
}

// place returns the object and the key to which a path leads. It adds that object if o lacks it.
func place(o object, path string) (object, string) {
	outer, key, nested := strings.Cut(path, ".")
	if !nested {
		return o, path
	}
	if o[outer] == nil {
		o[outer] = map[string]any{}
	}
	return o[outer].(map[string]any), key
}

type none struct{}

var volumeNames = names{"id": "uuid", "snapshots": "bookmarks"}

// No field of a volume is an identity, so no change of the configuration replaces a volume.
var volumeFields = fields{
	"id":                  {text, readOnly},
	"name":                {text, required},
	"size_bytes":          {number, required},
	"copies":              {number, unread},
	"servers":             {list, unread},
	"witnesses":           {set, unread},
	"async":               {set, unread},
	"image":               {text, unread},
	"from_volume_id":      {text, flag},
	"from_snapshot":       {text, flag},
	"shared":              {boolean, optional},
	"on_degraded":         {text, optional},
	"keep_bytes":          {number, optional},
	"history_seconds":     {number, optional},
	"snapshots":           {text, optional},
	"scrub_every_seconds": {number, optional},
	"follow":              {text, optional},
	"iops":                {number, optional},
	"bandwidth_bytes":     {number, optional},
	"heal_after_seconds":  {number, optional},
	"tags":                {set, optional},
	"apart":               {text, optional},
	"backup":              {boolean, optional},
	"label":               {text, optional},
	"group":               {text, optional},
	"accept_loss":         {boolean, flag},
	"ignore_space":        {boolean, flag},
}

// The uuid of a volume is the name in the path, as in ofVolume.
var volumes = kind{
	name: "volume", importID: []string{"name"}, byUUID: true, defaults: volumeDefaults, defaultInputs: volumeDefaultInputs,
	obstacles: []client.Cause{
		client.CauseExists, client.CauseOverQuota,
		client.CauseNotFound,  // the plan may take the snapshot from which the volume is made
		client.CauseForbidden, // the plan may add the name to an operator's project
		client.CauseInUse,     // the plan may remove the share that forbids a rename, or add the new name to the project
	},
	fields: volumeFields,
	get: typed(volumeNames, func(ctx context.Context, c *client.Client, q request, _ none) (client.VolumeResource, error) {
		return c.ByID(q.at.text("id")).GetVolume(ctx, cmp.Or(q.at.text("id"), q.at.text("name")))
	}),
	put: typed(volumeNames, func(ctx context.Context, c *client.Client, q request, v client.VolumeResource) (client.VolumeResource, error) {
		return awaitingName(ctx, q, func() (client.VolumeResource, error) { return createVolume(ctx, c, q, v) })
	}),
	patch: typed(volumeNames, func(ctx context.Context, c *client.Client, q request, v client.VolumeResource) (client.VolumeResource, error) {
		return awaitingName(ctx, q, func() (client.VolumeResource, error) {
			return c.ByID(q.at.text("id")).PatchVolume(ctx, q.at.text("id"), v, q.flags)
		})
	}),
	delete: typed(nil, func(ctx context.Context, c *client.Client, q request, _ none) (client.RemoveReport, error) {
		return c.ByID(q.at.text("id")).DeleteVolume(ctx, q.at.text("id"), client.ChangeFlags{AcceptLoss: q.flags.AcceptLoss, DryRun: q.flags.DryRun})
	}),
}

// ofVolume is typed for a snapshot or a share. The volume's uuid selects the volume, so that a rename replaces neither.
// The uuid is also the name in the path, because a team is told "not found" for a former name outside its patterns.
func ofVolume[Body, Answer any](renamed names, do func(ctx context.Context, c *client.Client, volume string, q request, body Body) (Answer, error)) call {
	return typed(renamed, func(ctx context.Context, c *client.Client, q request, body Body) (Answer, error) {
		id := q.at.text("volume_id")
		return do(ctx, c.ByID(id), cmp.Or(id, q.at.text("volume")), q, body)
	})
}

var snapshotNames = names{"volume_id": "volume_uuid"}

var snapshots = kind{
	name: "snapshot", importID: []string{"volume", "name"}, byUUID: true, defaults: snapshotDefaults,
	obstacles: []client.Cause{client.CauseExists, client.CauseOverQuota},
	fields: fields{
		"volume_id":    {text, identity},
		"name":         {text, identity},
		"held":         {boolean, optional},
		"keep_seconds": {number, unread},
		"volume":       {text, readOnly},
		"seq":          {number, readOnly},
		"time":         {text, readOnly},
		"size_bytes":   {number, readOnly},
		"lost":         {boolean, readOnly},
	},
	get: ofVolume(snapshotNames, func(ctx context.Context, c *client.Client, volume string, q request, _ none) (client.SnapshotResource, error) {
		return c.GetSnapshot(ctx, volume, q.at.text("name"))
	}),
	put: ofVolume(snapshotNames, func(ctx context.Context, c *client.Client, volume string, q request, s client.SnapshotResource) (client.SnapshotResource, error) {
		return c.PutSnapshot(ctx, volume, s.Name, s, q.flags)
	}),
	patch: ofVolume(snapshotNames, func(ctx context.Context, c *client.Client, volume string, q request, s client.SnapshotResource) (client.SnapshotResource, error) {
		return c.PatchSnapshot(ctx, volume, q.at.text("name"), s, q.flags)
	}),
	delete: ofVolume(nil, func(ctx context.Context, c *client.Client, volume string, q request, _ none) (client.SnapshotResource, error) {
		return c.DeleteSnapshot(ctx, volume, q.at.text("name"), q.flags)
	}),
}

var shares = kind{
	name: "share", importID: []string{"volume"}, byUUID: true, defaults: shareDefaults,
	obstacles: []client.Cause{client.CauseExists, client.CauseInUse, client.CauseState},
	fields: fields{
		"volume_id":       {text, identity},
		"kind":            {text, identity},
		"address":         {text, identity},
		"file_system":     {text, optional},
		"block_size":      {number, optional},
		"serial":          {text, optional},
		"target":          {text, optional},
		"allow":           {set, optional},
		"root_squash":     {boolean, optional},
		"rules":           {set, optional},
		"look_up_groups":  {boolean, optional},
		"initiators":      {set, optional},
		"secret":          {secrets, unread},
		"clients_stopped": {boolean, flag},
		"lease_seconds":   {number, optional},
		"volume":          {text, readOnly},
	},
	get: ofVolume(nil, func(ctx context.Context, c *client.Client, volume string, _ request, _ none) (client.ShareStatus, error) {
		return c.GetShare(ctx, volume)
	}),
	put: ofVolume(nil, func(ctx context.Context, c *client.Client, volume string, q request, s client.ShareSettings) (client.ShareReport, error) {
		return c.PutShare(ctx, volume, s, client.ShareFlags{ClientsStopped: q.at["clients_stopped"] == true, DryRun: q.flags.DryRun})
	}),
	patch: ofVolume(nil, func(ctx context.Context, c *client.Client, volume string, q request, s client.ShareSettings) (client.ShareReport, error) {
		return c.PatchShare(ctx, volume, s, client.ShareFlags{DryRun: q.flags.DryRun})
	}),
	delete: ofVolume(nil, func(ctx context.Context, c *client.Client, volume string, q request, _ none) (client.ShareReport, error) {
		return c.DeleteShare(ctx, volume, client.RemoveShareRequest{DryRun: q.flags.DryRun})
	}),
}

var projectNames = names{"quota_size_bytes": "quota.size_bytes", "quota_volumes": "quota.volumes", "quota_snapshots": "quota.snapshots",
	"quota_iops": "quota.iops", "quota_bandwidth_bytes": "quota.bandwidth_bytes",
	"quota_retained_bytes": "quota.retained_bytes", "quota_archived_bytes": "quota.archived_bytes"}

// projectAnswer is a project that has its bounds where a request has them.
type projectAnswer struct {
	client.Project
	Quota struct {
		client.ProjectQuota
		RetainedBytes int64 `json:"retained_bytes"`
		ArchivedBytes int64 `json:"archived_bytes"`
	} `json:"quota"`
}

func withBounds(p client.Project, err error) (projectAnswer, error) {
	a := projectAnswer{Project: p}
	a.Quota.ProjectQuota = p.Quota
	a.Quota.ArchivedBytes = p.Archived.BoundBytes
	a.Quota.RetainedBytes = p.Retained.BoundBytes
	if p.Retained.Default {
		a.Quota.RetainedBytes = client.DefaultRetained
	}
	return a, err
}

var projects = kind{
	name: "project", importID: []string{"name"}, defaults: projectDefaults,
	obstacles: []client.Cause{client.CauseExists, client.CauseOverQuota, client.CauseInUse, client.CauseState},
	fields: fields{
		"id":                    {text, optional},
		"name":                  {text, identity},
		"patterns":              {set, required},
		"quota_size_bytes":      {number, optional},
		"quota_volumes":         {number, optional},
		"quota_snapshots":       {number, optional},
		"quota_iops":            {number, optional},
		"quota_bandwidth_bytes": {number, optional},
		"quota_retained_bytes":  {number, optional},
		"quota_archived_bytes":  {number, optional},
		"accept_loss":           {boolean, flag},
	},
	get: typed(projectNames, func(ctx context.Context, c *client.Client, q request, _ none) (projectAnswer, error) {
		return withBounds(c.GetProject(ctx, q.at.text("name")))
	}),
	put: typed(projectNames, func(ctx context.Context, c *client.Client, q request, p client.ProjectSpec) (projectAnswer, error) {
		return withBounds(c.PutProject(ctx, p.Name, p, client.ProjectFlags{DryRun: q.flags.DryRun}))
	}),
	patch: typed(projectNames, func(ctx context.Context, c *client.Client, q request, p client.ProjectSpec) (projectAnswer, error) {
		return withBounds(c.PatchProject(ctx, q.at.text("name"), p, client.ProjectFlags{DryRun: q.flags.DryRun, AcceptLoss: q.flags.AcceptLoss}))
	}),
	delete: typed(nil, func(ctx context.Context, c *client.Client, q request, _ none) (client.ProjectReport, error) {
		return c.DeleteProject(ctx, q.at.text("name"), client.RemoveProjectRequest{DryRun: q.flags.DryRun})
	}),
}

package admin

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: volume create, list, rename, remove and restore, which any server accepts. Does: parses
// the request, or forwards it to a server that has the volume. Goes to: package lifecycle.

// volumeCommands registers the handlers.
func (d *API) volumeCommands() {
	d.mux.HandleFunc("GET /v1/volumes", func(w http.ResponseWriter, r *http.Request) {
		answer(w, d.list(r.Context(), r.URL.Query().Has("here")))
	})
	cluster(d, "create", d.create, nil)
	cluster(d, "remove", d.remove, d.removesHere)
	cluster(d, "rename", d.renameForOperator, d.isLocal)
	d.mux.HandleFunc("POST /v1/volumes/{name}/restore",
		d.lastRemoved(clusterHandler(d, "restore", d.restore, func(t target) bool { return d.server.Lifecycle().Restores(t.name) })))
}

// cluster serves POST /v1/volumes/{name}/{what} for a command that involves several servers. If has reports
// false, the request is forwarded to a server with the volume. With a nil has, any server can run it.
func cluster[Request, Report any](d *API, what string, do func(context.Context, target, Request) (Report, error), has func(target) bool) {
	d.mux.HandleFunc("POST /v1/volumes/{name}/"+what, clusterHandler(d, what, do, has))
}

func clusterHandler[Request, Report any](d *API, what string, do func(context.Context, target, Request) (Report, error), has func(target) bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		t := targetOf(r)
		var q Request
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
		if err == nil {
			err = readBody(bytes.NewReader(body), &q)
		}
		if err == nil && has != nil && !has(t) && !r.URL.Query().Has(relay.Passed) {
			if to, ok := d.holder(r.Context(), t, what == "restore" || strings.Contains(t.name, "~")); ok {
				d.pass(w, r, to, d.forwardedPath(t, what), body, "")
				return
			}
		}
		var report Report
		if err == nil {
			report, err = do(r.Context(), t, q)
		}
		if err != nil {
			d.opt.Logger.Warn(failureMessage(err), "command", "volume "+what, "volume", t.name, "err", err)
		}
		answerOrRefuse(w, report, err)
	}
}

func (d *API) create(ctx context.Context, t target, q client.CreateRequest) (out client.CreateReport, err error) {
	name := t.name
	o, err := newOptions(name, &q)
	if err == nil {
		err = d.checkNotDraining(o.All()...)
	}
	o.NoMajority = q.Force || q.NoMajority
	if err == nil && q.DryRun {
		o, err = d.server.PlanVolume(ctx, o, q.Force || q.IgnoreSpace)
		o.UUID = record.VolumeID{}
	} else if err == nil {
		o, err = d.server.CreateVolume(ctx, o, q.Force || q.IgnoreSpace)
	}
	if err == nil && !q.DryRun && o.History > 0 { // a master of 0.3.0 does not start it by itself, and a repeated command is refused
		err = d.server.Finish(context.WithoutCancel(ctx), name, o.UUID, o.Servers, option.Values{option.History: units.Period(o.History)})
	}
	if err != nil {
		return out, err
	}
	return client.CreateReport{
		Volume: name, UUID: o.UUID.String(), SizeBytes: o.Size, OnDegraded: o.OnDegraded.String(),
		Servers: roster.Strings(o.Servers), Witnesses: roster.Strings(o.Witnesses), Async: roster.Strings(o.Async), Placement: option.PlacementOf(o.Placement),
		Warning: o.Warning, Degraded: client.DegradedBy(roster.Strings(roster.IDs(o.Absent))),
		Shortfall: d.shortfall(name, &q, len(o.Servers)+len(o.Witnesses)),
	}, nil
}

// removesHere reports whether this server takes a removal, which package lifecycle may still pass to the master.
func (d *API) removesHere(t target) bool {
	return d.server.Volume(t.name) != nil && t.id.IsZero() || d.isLocal(t) || strings.Contains(t.name, "~") && d.server.Lifecycle().Keeps(t.name)
}

func (d *API) remove(ctx context.Context, t target, q client.RemoveRequest) (out client.RemoveReport, err error) {
	skip := lifecycle.Override{Clients: q.Force || q.Disconnect, Majority: q.Force || q.NoMajority, Loss: q.Force || q.AcceptLoss}
	kept, err := d.server.Lifecycle().RemoveWith(ctx, lifecycle.Removal{Name: t.name, ID: t.id, Skip: skip, Copy: q.Copy, DryRun: q.DryRun})
	if err != nil {
		return out, err
	}
	out.Volume = t.name
	if kept {
		out.KeptSeconds = int64(lifecycle.RemovedKept.Seconds())
	}
	return out, nil
}

// renameForOperator is rename, but spares standbys. The servers rename those through server.RenameRoute.
func (d *API) renameForOperator(ctx context.Context, t target, q client.RenameRequest) (out client.RenameReport, err error) {
	if v := d.local(t); v != nil {
		if err := d.standby.CheckRename(v, q.To); err != nil {
			return out, err
		}
	}
	return d.rename(ctx, t, q)
}

func (d *API) rename(ctx context.Context, t target, q client.RenameRequest) (out client.RenameReport, err error) {
	also, err := d.server.Lifecycle().Rename(ctx, t.name, t.id, q)
	return client.RenameReport{Volume: q.To, OldNames: append([]string{}, also...)}, err
}

// lastRemoved binds a request to the volume that was removed last under its name, before a server is chosen for it.
func (d *API) lastRemoved(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name, err := d.server.Lifecycle().LastRemoved(r.Context(), r.PathValue("name"))
		if err != nil {
			refuse(w, err)
			return
		}
		r.SetPathValue("name", name)
		next(w, r)
	}
}

func (d *API) restore(ctx context.Context, t target, q client.RestoreRequest) (out client.RestoreReport, err error) {
	booking, err := d.server.Storage().BookForRestore(ctx, t.name, q.DryRun)
	if err != nil {
		return out, err
	}
	if q.DryRun {
		out.Volume, err = d.server.Lifecycle().PlanRestore(ctx, t.name, q.Force)
		out.Warning = booking.Warning
		return out, err
	}
	out.Volume, err = d.server.Lifecycle().Restore(ctx, t.name, q.Force)
	booking.End(ctx, err)
	if err != nil {
		return out, err
	}
	out.Warning = booking.Warning
	if st, ok := d.Volume(ctx, out.Volume); ok && !slices.Contains([]client.VolumeState{client.StateHealthy, client.StateDegraded, client.StateCatchingUp}, st.State) {
		out.Waits = cmp.Or(st.Reason, string(st.State))
	}
	return out, nil
}

// list returns the volumes of the cluster or, with here, of this server.
func (d *API) list(ctx context.Context, here bool) client.VolumeList {
	before := d.server.Directory().Table()
	list := d.volumeList(ctx)
	if !here {
		d.addOthers(ctx, &list)
		d.addUnreachable(&list, before)
		if dir := d.server.Directory(); dir.CheckMajority() != nil { // with a majority linked, the peers' lists complete this one
			if few := dir.Doubt(ctx); few != nil {
				list.Incomplete = few.Reason() + "; " + few.Next()
			}
		}
	}
	return list
}

// volumeList returns a summary of each local volume.
func (d *API) volumeList(ctx context.Context) client.VolumeList {
	volumes := d.server.Volumes()
	list := client.VolumeList{Volumes: make([]client.VolumeLine, len(volumes)), Removed: d.removedHere()}
	var all sync.WaitGroup
	for i, v := range volumes {
		all.Go(func() {
			list.Volumes[i] = volumeLine(ctx, v)
			standby, _, _ := d.standby.Status(v)
			list.Volumes[i].Standby = standby.StateOrNone()
		})
	}
	all.Wait()
	for _, u := range d.server.Storage().Unserved() {
		list.Volumes = append(list.Volumes, client.VolumeLine{Name: u.Name, UUID: u.State.UUID.String(), State: client.StateFailed, SizeBytes: u.State.Size,
			InSync: []string{}, Members: roster.Strings(u.State.MemberIDs())})
	}
	sortVolumes(&list)
	return list
}

func volumeLine(ctx context.Context, v *volume.Volume) client.VolumeLine {
	l := client.VolumeLine{Name: v.Name(), State: client.StateFailed, SizeBytes: v.State().Size, InSync: []string{}, Members: roster.Strings(v.Options().All())}
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return l
	}
	c := &status.Config
	l.UUID, l.State, l.SizeBytes, l.Master, l.Members = c.UUID.String(), client.VolumeState(status.State), status.Size, c.Master().String(), roster.Strings(c.MemberIDs())
	l.Label, l.Claim = c.Settings.Text(roster.KeyLabel), c.Settings.Get(roster.KeyClaim)
	l.InSync = roster.Strings(roster.IDs(c.InSync))
	return l
}

func sortVolumes(l *client.VolumeList) {
	slices.SortFunc(l.Volumes, func(a, b client.VolumeLine) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(l.Removed, func(a, b client.KeptVolume) int { return strings.Compare(a.Name, b.Name) })
}

// addOthers adds what the peers know of volumes.
func (d *API) addOthers(ctx context.Context, list *client.VolumeList) {
	var theirs []client.VolumeLine
	for _, r := range listRoute.Within(othersWait).All(ctx, d.server.Relay, d.server.Linked(), listQuery{Here: true}) {
		theirs = append(theirs, r.Answer.Volumes...) // an incomplete list is better than none
		list.Removed = append(list.Removed, r.Answer.Removed...)
	}
	list.Volumes = mergeVolumes(d.server.ID().String(), list.Volumes, theirs)
	list.Removed = mergeRemoved(list.Removed, list.Volumes)
	sortVolumes(list)
}

// mergeVolumes adds the volumes that only peers have to the lines of server self. Each volume gets the largest size
// that a server reports: a witness never learns of a resize, a slave may lag, and no volume shrinks.
func mergeVolumes(self string, own, theirs []client.VolumeLine) []client.VolumeLine {
	sizes := map[string]int64{}
	for _, v := range theirs {
		sizes[v.UUID] = max(sizes[v.UUID], v.SizeBytes)
	}
	merged := slices.DeleteFunc(own, func(v client.VolumeLine) bool { // this server is no longer a member, so prefer a peer's line
		_, elsewhere := sizes[v.UUID]
		return elsewhere && len(v.Members) > 0 && !slices.Contains(v.Members, self)
	})
	at := map[string]int{}
	for i, v := range merged {
		at[v.UUID] = i
	}
	for _, v := range theirs {
		switch i, seen := at[v.UUID]; {
		case !seen:
			at[v.UUID], merged = len(merged), append(merged, v)
		case merged[i].Master == "" && merged[i].State != client.StateFailed && v.Master != "": // a blank copy knows only the options
			merged[i] = v
		case merged[i].Standby == "" && !slices.Contains(merged[i].InSync, self) && len(v.InSync) > 0: // a witness knows nothing of standbys
			merged[i].Standby = v.Standby
		}
	}
	for i := range merged {
		if v := &merged[i]; v.UUID != "" {
			v.SizeBytes = max(v.SizeBytes, sizes[v.UUID])
		}
	}
	return merged
}

// presence serves GET /v1/volumes/{name}/presence?uuid=.
func (d *API) presence(w http.ResponseWriter, r *http.Request) {
	t := targetOf(r)
	p := d.server.Lifecycle().Presence(r.Context(), t.name, t.id)
	answer(w, client.Presence{Gone: p.Gone, Silent: roster.Strings(p.Silent)})
}

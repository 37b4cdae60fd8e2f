package admin

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/status"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Comes from: a route that is Filtered, with the answer that an admin would get. Does: builds the answer for a sender who
// is limited to projects, without I/O. Goes to: the client, or the page.
//
// What describes one of the sender's volumes is passed on whole. What describes the cluster or a server is copied field
// by field, so a field that is added later stays hidden until it is listed here.

// view is what one sender may see. For a sender who is not limited to projects, its methods change nothing.
type view struct {
	directory.Scope
	metadata *directory.Metadata
}

func (d *API) viewOf(ctx context.Context) view {
	scope := d.server.Scope(ctx)
	if !scope.Limited() {
		return view{}
	}
	return view{scope, d.server.Directory().Metadata()}
}

func (w view) has(name, uuid string) bool { return w.HasVolume(name, directory.ParseUUID(uuid)) }

// where returns the elements of list that keep selects. The result is nil only if list is nil.
func where[T any](list []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(x T) bool { return !keep(x) })
}

// noVolume is a name that no volume can have.
const noVolume = "?"

// keys replaces the names and uuids of foreign volumes by a name that no volume has. Otherwise the choice of the servers
// that are asked would show that such a volume exists.
func (w view) keys(keys []string) []string {
	if !w.Limited() {
		return keys
	}
	keys = slices.Clone(keys)
	for i, key := range keys {
		if slices.ContainsFunc(status.EntriesOf(w.metadata, key), func(v directory.Volume) bool { return !w.HasVolume(v.Name, v.ID) }) {
			keys[i] = noVolume
		}
	}
	return keys
}

func (w view) projects(all []client.Project) []client.Project {
	return where(all, func(p client.Project) bool { return w.HasProject(p.Name) })
}

func (w view) list(all client.VolumeList) client.VolumeList {
	if !w.Limited() {
		return all
	}
	return client.VolumeList{
		Volumes: where(all.Volumes, func(v client.VolumeLine) bool { return w.has(v.Name, v.UUID) }),
		// A former copy is the business of its server's admin. A removed volume never goes by its name.
		Removed:    where(all.Removed, func(v client.KeptVolume) bool { return !v.Copy && w.has("", v.UUID) }),
		Incomplete: all.Incomplete,
		Next:       all.Next,
		Projects:   w.projects(all.Projects),
	}
}

func (w view) status(all client.Status) client.Status {
	if !w.Limited() {
		return all
	}
	return client.Status{
		Cluster: all.Cluster, Server: all.Server, Version: all.Version,
		Volumes:         where(all.Volumes, func(v client.VolumeStatus) bool { return w.has(v.Name, v.UUID) }),
		MissingStandbys: where(all.MissingStandbys, func(v client.MissingStandby) bool { return w.HasName(v.Name) }),
	}
}

func (w view) cluster(all client.ClusterStatus) client.ClusterStatus {
	if !w.Limited() {
		return all
	}
	own := client.ClusterStatus{
		Status:         w.status(all.Status),
		ClusterVolumes: where(all.ClusterVolumes, func(v client.ClusterVolume) bool { return w.has(v.Name, v.UUID) }),
		Incomplete:     all.Incomplete,
		Projects:       w.projects(all.Projects),
		Shares:         where(all.Shares, func(s client.ShareStatus) bool { return w.has(s.Volume, s.VolumeID) }),
		DormantShares:  where(all.DormantShares, func(s client.Share) bool { return w.has(s.Volume, s.VolumeID) }),
	}
	for i := range all.Servers {
		if s := &all.Servers[i]; !s.IsLimitedDoor() { // a limited door may be another project's
			own.Servers = append(own.Servers, w.server(s, own.ClusterVolumes))
		}
	}
	return own
}

// server returns what the sender may know of a server. It counts only the given volumes.
func (w view) server(s *client.ServerStatus, volumes []client.ClusterVolume) client.ServerStatus {
	own := client.ServerStatus{
		Server: s.Server, Answers: s.Answers, Linked: s.Linked, Version: s.Version, UpSeconds: s.UpSeconds, FreeBytes: s.FreeBytes,
		Place: s.Place, Tags: s.Tags, Draining: s.Draining, Door: s.Door, Cordon: s.Cordon, Listed: s.Listed,
		Links: s.Links, LinksOmitted: s.LinksOmitted, MaxConnections: s.MaxConnections,
	}
	// The server's own reason and advice may name any volume.
	if !s.Answers {
		own.Reason = "the server does not answer"
		own.Next = operation.AskAnAdmin
	} else if s.Reason != "" {
		own.Reason = "the server has a problem that only an admin can see"
		own.Next = operation.AskAnAdmin
	}
	for i := range volumes {
		v := &volumes[i]
		if slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return m.Server == s.Server }) {
			own.Volumes++
		}
		if v.Master == s.Server {
			own.Leads++
		}
	}
	return own
}

// metrics returns a Gatherer for the series of the sender's volumes and projects. uuids returns the uuids of this
// server's volumes, by name.
func (w view) metrics(all prometheus.Gatherer, uuids func() map[string]string) prometheus.Gatherer {
	if !w.Limited() {
		return all
	}
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := all.Gather()
		visible := map[string]bool{} // by the volume's name
		for name, uuid := range uuids() {
			visible[name] = w.HasName(name) && w.has(name, uuid)
		}
		var own []*dto.MetricFamily
		for _, f := range families {
			series := where(f.Metric, func(m *dto.Metric) bool {
				name := labelOf(m, "volume")
				if name == "" {
					return w.HasProject(labelOf(m, "project"))
				}
				shown, local := visible[name]
				return shown || !local && w.HasName(name)
			})
			if len(series) > 0 {
				own = append(own, &dto.MetricFamily{Name: f.Name, Help: f.Help, Type: f.Type, Metric: series})
			}
		}
		return own, err
	})
}

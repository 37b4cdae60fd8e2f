package capacity

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
)

// Unhealable returns the volumes whose placement options, tags or apart, leave no server to replace a lost copy,
// grouped by reason. Such volumes look healthy until a server fails.
func Unhealable(st *client.ClusterStatus) (list []client.Unhealable) {
	servers, tags := labelled(st.Servers)
	for i := range st.ClusterVolumes {
		v := &st.ClusterVolumes[i]
		reason, remedy, options := unmet(v, servers, tags)
		if reason == "" {
			continue
		}
		at := slices.IndexFunc(list, func(u client.Unhealable) bool { return u.Reason == reason })
		name := "VOLUME"
		if at < 0 {
			name = v.Name
			at = len(list)
			list = append(list, client.Unhealable{Reason: reason})
		}
		next := finding.Advise("%s, or type: %v", remedy, finding.Run("volume set", append([]string{name}, options...)...))
		list[at].Next = next.Text
		list[at].Advice = next
		list[at].Volumes = append(list[at].Volumes, v.Name)
	}
	return list
}

// labelled returns the servers with only their places and tags, and the list of all tags in the cluster. A server that
// does not list its disks is assumed to have any of those tags.
func labelled(all []client.ServerStatus) (servers []placement.Server, tags []string) {
	for i := range all {
		if all[i].Door {
			continue
		}
		s := placement.Server{ID: all[i].Server, Place: all[i].Place, Tags: all[i].Tags}
		tags = append(tags, s.Tags...)
		for _, d := range all[i].Disks {
			if d.State != client.DiskJournal {
				s.Disks, tags = append(s.Disks, placement.Disk{Name: d.Name, Tags: d.Tags}), append(tags, d.Tags...)
			}
		}
		servers = append(servers, s)
	}
	slices.Sort(tags)
	tags = slices.Compact(tags)
	for i := range servers {
		servers[i].DiskTags = tags
	}
	return servers, tags
}

// unmet returns why the options of v leave no server for a copy, or "". Either the manual remedy helps, or
// setting the returned options.
func unmet(v *client.ClusterVolume, servers []placement.Server, tags []string) (reason, remedy string, options []string) {
	p := v.Placement
	if p == nil || len(p.Tags) == 0 && p.Apart == "" {
		return "", "", nil
	}
	for _, tag := range p.Tags {
		if !slices.Contains(tags, tag) {
			return "no disk has the tag " + tag + inUse(tags), "give disks that tag", []string{"tags=TAGS"}
		}
	}
	hasAll := func(s placement.Server) bool {
		_, err := placement.ChooseDisk(s.AllDisks(), s.Tags, placement.Request{Tags: p.Tags})
		return err == nil
	}
	if !slices.ContainsFunc(servers, hasAll) {
		return "no disk has all of the tags " + strings.Join(p.Tags, ","), "give disks all of them", []string{"tags=TAGS"}
	}
	if p.Apart != "" && !slices.ContainsFunc(servers, func(s placement.Server) bool { return s.Place[p.Apart] != "" }) {
		return "no server has the label " + p.Apart + " in its place", "add it to the place of each server", []string{"apart=off"}
	}
	volume := describe(v)
	if p.HealAfterSeconds == 0 || !volume.Barred(servers) {
		return "", "", nil
	}
	var wants, off []string
	if len(p.Tags) > 0 {
		wants, off = append(wants, "tags="+strings.Join(p.Tags, ",")), append(off, "tags=off")
	}
	if p.Apart != "" {
		wants, off = append(wants, "apart="+p.Apart), append(off, "apart=off")
	}
	return "no spare server meets " + strings.Join(wants, " and "), "add a server that meets these options", off
}

func inUse(tags []string) string {
	const shown = 8
	if len(tags) == 0 || len(tags) > shown {
		return ""
	}
	return " (in use: " + strings.Join(tags, ", ") + ")"
}

// UnhealableText returns the warning for one entry of the result of Unhealable.
func UnhealableText(u *client.Unhealable) string {
	const shown = 3
	return "a lost copy of " + units.Some(u.Volumes, shown) + " may not be replaceable: " + u.Reason
}

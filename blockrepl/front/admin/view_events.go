package admin

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// Comes from: the routes of events and jobs. Does: selects those about the sender's volumes, like view.go. The events and
// jobs of the servers themselves are left out, because their texts may name any volume. Goes to: the client, or the page.

func (w view) eventLog(all client.EventLog) client.EventLog {
	if !w.Limited() {
		return all
	}
	var own client.EventLog
	for _, s := range all.Servers {
		own.Servers = append(own.Servers, client.ServerEvents{Server: s.Server, Error: s.Error, Last: s.Last, Events: w.events(s.Events)})
	}
	return own
}

func (w view) events(all []client.StateChange) []client.StateChange {
	if !w.Limited() {
		return all
	}
	return where(all, w.hasEvent)
}

// hasEvent reports whether an event is about one of the sender's volumes. Most events have only the name that the volume
// had at the time.
func (w view) hasEvent(e client.StateChange) bool {
	if e.Kind == client.EventRenamed && !w.HasName(e.Args["from"]) {
		return false
	}
	uuid, _, _ := strings.Cut(e.Fact, " ")
	if v, listed := w.metadata.Volume(directory.ParseUUID(uuid)); listed {
		return w.HasVolume(v.Name, v.ID) && (e.Volume == v.Name || w.HasName(e.Volume))
	}
	// The name may have been another project's at the time.
	return w.HasName(e.Volume) && !slices.ContainsFunc(w.metadata.Removals(e.Volume), func(v directory.Volume) bool {
		endedBefore := len(v.Terms) > 0 && v.Terms[len(v.Terms)-1].Time.Before(e.Time)
		return !endedBefore && !w.HasVolume(v.Name, v.ID)
	})
}

// jobs selects the jobs of the sender's volumes, and the restore jobs with the given ids.
func (w view) jobs(all client.JobList, restores []string) client.JobList {
	if !w.Limited() {
		return all
	}
	own := client.JobList{Unlisted: all.Unlisted, Jobs: where(all.Jobs, func(j client.Job) bool {
		if j.Kind == client.RestoreJobKind && j.Volume == "" {
			return slices.ContainsFunc(restores, func(id string) bool { return strings.HasPrefix(j.Detail, "job "+id) })
		}
		return w.HasName(j.Volume)
	})}
	for i := range own.Jobs {
		j := &own.Jobs[i]
		if source, isClone := strings.CutPrefix(j.Detail, "of "); isClone && !w.HasName(source) {
			j.Detail = ""
		}
	}
	return own
}

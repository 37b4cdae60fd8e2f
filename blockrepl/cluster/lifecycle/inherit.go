package lifecycle

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the background job of keeper.go, and commands. Does: copies to the cluster's directory the changes that
// only this server's catalog has. Goes to: the directory.
//
// Names otherwise flow one way, from the directory to the catalog (follow.go). The directory lacks a name or a change
// only if a [[volume]] section has just created the volume, if it lost its last changes in a crash, or in data from
// release 0.2.0.

// isAhead reports whether a member's catalog has a change that the directory lacks.
func (l *Volumes) isAhead(own *datadir.Entry, d *directory.Volume) bool {
	return own.Change > d.Change && d.Has(l.ID)
}

// inheritRemoval enters in the directory a removal that only this server's catalog has.
func (l *Volumes) inheritRemoval(own *datadir.Entry) {
	if d, known := l.Directory.Metadata().Volume(own.UUID); known && l.isAhead(own, &d) && l.removedAsMember(own, &d) {
		d.Naming = namingOf(own) // the directory lost the removal in a crash, or a server of 0.2.0 made it
		l.put(d)
	}
	if _, known := l.Directory.Metadata().Volume(own.UUID); !known && len(own.Unacked) > 0 {
		l.put(l.latest(own.UUID)) // release 0.2.0 removed the volume, and a member does not know that yet
	}
}

// removedAsMember reports whether a removal in this server's catalog concerns the volume's present members. With
// release 0.2.0, a former member could remove its copy on the basis of an outdated list of members, and may have become
// a member again since.
func (l *Volumes) removedAsMember(own *datadir.Entry, d *directory.Volume) bool {
	others := roster.Without(own.Members, l.ID)
	return slices.Contains(own.Members, l.ID) && (len(d.Members) == 1 || slices.ContainsFunc(others, d.Has))
}

// latest returns a volume's directory entry for a command to modify. It fills in from this server's catalog and running
// volume whatever the directory does not list yet.
func (l *Volumes) latest(id record.VolumeID) directory.Volume {
	d, listed := l.listing(id)
	own, known := l.own(id)
	if known && (!listed || own.Change > d.Change && !own.IsFormerCopy()) {
		d.ID = id
		d.Naming = namingOf(&own)
		d.Size = max(d.Size, own.Size)
	}
	if v := l.Server.ByID(id); v != nil {
		if r := v.State().Roster; d.CompareRoster(r.Epoch, r.Number) < 0 && (!listed || d.Epoch.IsZero()) {
			d.Seats = directory.SeatsOf(&r)
		}
	}
	if len(d.Members) == 0 {
		if len(own.Members) == 0 {
			own.Members = serversOf(&own)
		}
		d.Seats = directory.SeatsOf(&roster.Roster{Members: roster.Members(roster.Copy, own.Members...)})
	}
	return d
}

func namingOf(e *datadir.Entry) directory.Naming {
	if e.IsRemoved() {
		return directory.Naming{Change: e.Change, Name: e.Name, State: directory.Removed}
	}
	return directory.Naming{Change: e.Change, Name: e.Name, Also: e.Also, State: directory.Living}
}

package audit

import (
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
)

// Comes from: the volume in a query. Does: finds out from the directory which entries are about that volume, under any of
// its names. Goes to: read.go.

// cluesMax bounds the texts that are searched for in each line. With more of them, every line is decoded instead.
const cluesMax = 32

// subject selects the entries about the volume with a uuid, or about all volumes that have or had a name. The zero
// subject selects every entry.
type subject struct {
	asked    string // the name or the uuid
	metadata *directory.Metadata
	// uuids has the volumes whose entries may lack the text asked, and names has all their names.
	uuids, names map[string]bool
	clues        []string // unless it is nil, the line of a selected entry has one of these texts
}

// subjectOf follows only the names and volumes in the reader's projects, because the answer would otherwise reveal what a
// volume is or was called in another project.
func subjectOf(t *directory.Metadata, asked string, reader Scope) subject {
	s := subject{asked: asked, metadata: t, uuids: map[string]bool{}, names: map[string]bool{}}
	if !client.ValidName(asked) {
		return s
	}
	visible := func(p directory.Project, _ bool) bool { return !reader.Limited || reader.has(p.ID) }
	var volumes []directory.Volume
	id := directory.ParseUUID(asked) // no volume has the id that a name yields
	if v, listed := t.Volume(id); listed {
		volumes = append(volumes, v)
	} else if visible(t.ProjectOfName(asked)) {
		volumes = t.EverNamed(asked)
	}
	for _, v := range volumes {
		hasOtherName := slices.ContainsFunc(v.AllNames(), func(name string) bool { return access.BaseName(name) != asked })
		if !hasOtherName || !visible(t.ProjectOfVolume(v.ID)) {
			continue
		}
		s.uuids[v.ID.String()] = true
		if !v.Replaces.IsZero() {
			s.uuids[v.Replaces.String()] = true
		}
		for _, name := range v.AllNames() {
			s.names[name] = true
		}
	}
	if len(s.uuids)+len(s.names) < cluesMax {
		s.clues = slices.Concat([]string{asked}, slices.Collect(maps.Keys(s.uuids)), slices.Collect(maps.Keys(s.names)))
	}
	return s
}

func (s *subject) selects(e *client.AuditEntry) bool {
	return s.asked == "" || slices.ContainsFunc(e.Volumes, func(v client.AuditVolume) bool {
		if v.Name == s.asked || access.BaseName(v.Name) == s.asked || v.UUID == s.asked || s.uuids[v.UUID] {
			return true
		}
		// A command that starts a job ends before its volume exists, so its entry has no uuid.
		return v.UUID == "" && e.Outcome != client.OutcomeRefused && s.names[v.Name] && s.uuids[s.nextNamed(v.Name, e.Time)]
	})
}

// nextNamed returns the uuid of the first volume that got a name at or after a time, or "".
func (s *subject) nextNamed(name string, since time.Time) (uuid string) {
	var first time.Time
	for _, v := range s.metadata.EverNamed(name) {
		for _, e := range v.Terms {
			if e.Name == name && e.Cause != terms.Removed && !e.Time.Before(since) && (uuid == "" || e.Time.Before(first)) {
				uuid = v.ID.String()
				first = e.Time
			}
		}
	}
	return uuid
}

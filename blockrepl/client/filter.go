package client

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Unhealthy is the value of Filter.State that selects every state but StateHealthy.
const Unhealthy = "unhealthy"

// Filter selects volumes for display. An empty field selects all.
type Filter struct {
	Server string // selects the volumes of which this server is a member
	State  string // a VolumeState, or Unhealthy
	Name   string // a part of the name or label, or a shell pattern for the whole of either
}

// Check returns an error for an unknown state or a malformed pattern.
func (f Filter) Check() error {
	states := []string{Unhealthy}
	for _, s := range VolumeStates {
		states = append(states, string(s))
	}
	if f.State != "" && !slices.Contains(states, f.State) {
		return fmt.Errorf("state %q: want one of %s", f.State, strings.Join(states, ", "))
	}
	if _, err := path.Match(f.Name, ""); err != nil {
		return fmt.Errorf("name %q: %w", f.Name, err)
	}
	return nil
}

// MatchName reports whether f.Name selects name.
func (f Filter) MatchName(name string) bool {
	whole, _ := path.Match(f.Name, name) // the error is ignored, because Check reports a malformed pattern
	return whole || strings.Contains(name, f.Name)
}

func (f Filter) match(name, label string, state VolumeState, member bool) bool {
	return (f.MatchName(name) || label != "" && f.MatchName(label)) && (f.Server == "" || member) &&
		(f.State == "" || f.State == string(state) || f.State == Unhealthy && state != StateHealthy)
}

// Select returns a copy of s with only the volumes that f selects. All servers stay: their problems may
// explain those of the volumes. So do all findings, except those about the other volumes.
func (s *ClusterStatus) Select(f Filter) ClusterStatus {
	in := func(roster []MemberStatus) bool {
		return slices.ContainsFunc(roster, func(m MemberStatus) bool { return m.Server == f.Server })
	}
	out := *s
	out.Volumes = slices.DeleteFunc(slices.Clone(s.Volumes), func(v VolumeStatus) bool { return !f.match(v.Name, v.Label, v.State, in(v.Roster)) })
	out.ClusterVolumes = slices.DeleteFunc(slices.Clone(s.ClusterVolumes), func(v ClusterVolume) bool { return !f.match(v.Name, v.Label, v.State, in(v.Roster)) })
	out.NarrowShares()
	out.MissingStandbys = slices.DeleteFunc(slices.Clone(s.MissingStandbys), func(v MissingStandby) bool { return !f.match(v.Name, "", "", false) })
	out.Findings = slices.DeleteFunc(slices.Clone(s.Findings), func(found Finding) bool { return !out.lists(found.Subject) })
	return out
}

// lists reports whether s has one of the subject's volumes, or the subject is something else.
func (s *ClusterStatus) lists(subject Subject) bool {
	switch subject.Type {
	case SubjectVolume:
		return slices.ContainsFunc(subject.Names, func(name string) bool {
			return s.ClusterVolume(name) != nil || s.Servers == nil && s.Volume(name) != nil
		})
	case SubjectFollowed:
		return slices.ContainsFunc(s.MissingStandbys, func(v MissingStandby) bool { return slices.Contains(subject.Names, v.Name) })
	}
	return true
}

// Select returns a copy of l with only the volumes that f selects. Removed volumes have neither a state nor
// members, so only a name selects them.
func (l *VolumeList) Select(f Filter) VolumeList {
	out := *l
	out.Volumes = slices.DeleteFunc(slices.Clone(l.Volumes), func(v VolumeLine) bool {
		return !f.match(v.Name, v.Label, v.State, slices.Contains(v.Members, f.Server))
	})
	out.Removed = slices.DeleteFunc(slices.Clone(l.Removed), func(v KeptVolume) bool { return f.Server != "" || f.State != "" || !f.MatchName(v.Name) })
	return out
}

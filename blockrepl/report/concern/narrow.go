package concern

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// OfSelection returns the findings that matter to a script which waits for the volumes that are left in s.
func OfSelection(s *client.ClusterStatus) finding.List {
	return Of(s).Where(func(f client.Finding) bool { return !finding.Describe(f.Kind).General })
}

// OfNamed is like OfSelection, but also leaves out all servers except the volumes' members and the one that has answered.
// A poll for a named volume may or may not have asked the others, and that must not change the result.
func OfNamed(s *client.ClusterStatus) finding.List {
	involved := map[string]bool{s.Server: true}
	for i := range s.ClusterVolumes {
		for _, m := range s.ClusterVolumes[i].Roster {
			involved[m.Server] = true
		}
	}
	return OfSelection(s).Where(func(f client.Finding) bool {
		return f.Subject.Type != client.SubjectServer || slices.ContainsFunc(f.Subject.Names, func(id string) bool { return involved[id] })
	})
}

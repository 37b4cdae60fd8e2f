package commands

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
)

// Comes from: the findings of a status. Does: renders those that belong to no table, and decides the exit status.

// findingLines renders each finding with its advice.
func (p *page) findingLines(list finding.List) (lines []string) {
	for _, f := range list {
		colour := term.Yellow
		if f.Severity == client.SeverityError || f.Kind == finding.UnmetArchiveSetting {
			colour = term.Red
		}
		lines = slices.Concat(lines, p.note("! ", f.Text, colour), p.note("  next: ", f.Next.Text, term.Bold))
	}
	return lines
}

// decisive returns the findings that --json lists, and that decide the exit status.
func (s *statusResponse) decisive() finding.List {
	switch {
	case s.volume != "":
		return concern.OfNamed(&s.ClusterStatus)
	case s.filters():
		return concern.OfSelection(&s.ClusterStatus)
	}
	return concern.Of(&s.ClusterStatus)
}

// exit returns nil if the status shows no problem, and otherwise an error that only sets the exit status for the worst
// problem.
func (s *statusResponse) exit() error {
	found := s.decisive()
	if found.Reaches(client.SeverityCritical) {
		return term.QuietExit(term.ExitSplitBrain)
	}
	return unhealthyIf(found.Reaches(client.SeverityError) || concern.NeedsOperator(found) && !s.ignoreArchive)
}

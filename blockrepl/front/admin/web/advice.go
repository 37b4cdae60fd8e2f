package web

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// piece is a part of the advice for a problem: plain text, or a command.
type piece struct {
	Text, Command string
	Complete      bool // the command has no placeholder such as VOLUME, so the page offers to copy it
}

// piecesOf marks the steps of the advice in its text. Any other command stays plain text, because the advice may warn
// against it.
func piecesOf(advice client.Advice) (pieces []piece) {
	rest := advice.Text
	for _, step := range advice.Steps {
		if before, after, found := strings.Cut(rest, step.String()); found {
			pieces = append(pieces, piece{Text: before}, piece{Command: step.String(), Complete: len(step.Placeholders) == 0})
			rest = after
		}
	}
	return append(pieces, piece{Text: rest})
}

// adviceOfVolume returns v.Next with its steps. In a group, that text is empty if it would repeat a server's advice.
func adviceOfVolume(v *client.ClusterVolume) client.Advice {
	return client.Advice{Text: v.Next, Steps: finding.OfVolume(v).Next().Steps}
}

// adviceOfGroup returns g.Next with the steps of the first volume. They have VOLUME for its name where the text has.
func adviceOfGroup(g *client.VolumeGroup) client.Advice {
	first := g.Volumes[0]
	advice := finding.Manual(g.Next)
	for _, step := range adviceOfVolume(first).Steps {
		words := slices.Clone(step.Arguments)
		if len(words) > 0 && !strings.Contains(g.Next, step.String()) {
			words[0] = strings.Replace(words[0], first.Name, "VOLUME", 1)
			step = finding.Run(step.Operation, words...).Steps[0]
		}
		advice.Steps = append(advice.Steps, step)
	}
	return advice
}

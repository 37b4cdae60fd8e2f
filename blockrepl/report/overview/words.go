package overview

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Words is how a server's findings about a volume travel to other servers. Servers up to release 0.5.0 send and read
// only the texts, which WordsOf renders from the findings.
type Words struct {
	Findings finding.List `json:"findings,omitempty"`

	Seen  []string `json:"seen,omitempty"`  // reasons that any server may know
	Local []string `json:"local,omitempty"` // reasons that concern one server's own disks and clients
	Next  string   `json:"next,omitempty"`
	// Parts maps some texts of Seen and Local to the same reasons in machine-readable form. A server of release 0.4.0
	// sends none.
	Parts map[string][]client.Reason `json:"parts,omitempty"`
}

// WordsOf returns the findings in the form in which they travel.
func WordsOf(list ...client.Finding) Words {
	w := Words{Findings: list, Next: finding.List(list).Next().Text}
	for _, f := range list {
		switch {
		case f.Text == "":
		case f.Local:
			w.Local = append(w.Local, f.Text)
		default:
			w.Seen = append(w.Seen, f.Text)
		}
		if parts := (finding.List{f}).Reasons(); parts != nil {
			if w.Parts == nil {
				w.Parts = map[string][]client.Reason{}
			}
			w.Parts[f.Text] = parts
		}
	}
	return w
}

// AddFindings appends findings that read alike on every server to a volume's status, and to its words for other servers.
func AddFindings(st *client.VolumeStatus, away *Words, more ...client.Finding) {
	finding.SetCopy(st, append(finding.OfCopy(st), more...))
	*away = WordsOf(slices.Concat(away.Findings, more)...)
}

// findings returns a copy of the findings of a server on which the volume has that state. w may be nil.
func (w *Words) findings(state client.VolumeState) (list finding.List) {
	if w == nil {
		return nil
	}
	if len(w.Findings) > 0 {
		return slices.Clone(w.Findings)
	}
	for i, text := range slices.Concat(w.Seen, w.Local) {
		for _, f := range finding.FromReasons(state, text, w.Parts[text]) {
			f.Local = i >= len(w.Seen)
			list = append(list, f)
		}
	}
	return list.Advised(state, finding.Quote(w.Next))
}

package finding

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// SetServer stores the findings of a server, and renders its texts. Unlike those of a volume, a server's problems are
// independent of each other, so Next has the advice for all of them.
func SetServer(s *client.ServerStatus, l List) {
	var advice []client.Advice
	s.Findings = nil
	for _, f := range l {
		s.Findings = append(s.Findings, About(f, client.SubjectServer, s.Server))
		if !slices.ContainsFunc(advice, func(a client.Advice) bool { return a.Text == f.Next.Text }) {
			advice = append(advice, f.Next)
		}
	}
	s.Reason = l.Reason()
	s.Next = Join("; ", advice...).Text
}

// AddToServer appends findings to those of a server.
func AddToServer(s *client.ServerStatus, more ...client.Finding) {
	SetServer(s, append(OfServer(s), more...))
}

// OfServer returns the findings of a server. A status that has only texts, because it was made from an error or by
// release 0.5.0, has one finding.
func OfServer(s *client.ServerStatus) List {
	if len(s.Findings) > 0 || s.Reason == "" {
		return slices.Clone(s.Findings)
	}
	kind := ServerTrouble
	if !s.Runs() {
		kind = ServerDown
	} else if !s.Answers {
		kind = ServerNotAsked
	}
	return List{About(New(kind, s.Reason, Quote(s.Next)), client.SubjectServer, s.Server)}
}

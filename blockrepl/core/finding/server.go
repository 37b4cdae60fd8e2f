package finding

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// SetServer stores the findings of a server, and renders its texts. Unlike those of a volume, a server's problems are
// independent of each other, so Next has the advice for all of them.
func SetServer(s *client.ServerStatus, l List) {
	s.Findings = nil
	for _, f := range l {
		s.Findings = append(s.Findings, About(f, client.SubjectServer, s.Server))
	}
	s.Reason = l.Reason()
	s.Next = l.AllAdvice().Text
}

// AllAdvice joins the advice of all findings, without repetitions.
func (l List) AllAdvice() client.Advice {
	var advice []client.Advice
	for _, f := range l {
		if !slices.ContainsFunc(advice, func(a client.Advice) bool { return a.Text == f.Next.Text }) {
			advice = append(advice, f.Next)
		}
	}
	return Join("; ", advice...)
}

// SetAbsent stores why a server has sent no report, in place of its other findings. s.Linked must be final.
func SetAbsent(s *client.ServerStatus, why string, next client.Advice) {
	SetServer(s, List{New(KindOfServer(s), why, next)})
}

// KindOfServer returns the kind of a finding about a server that has no more specific kind.
func KindOfServer(s *client.ServerStatus) client.FindingKind {
	switch {
	case !s.Runs():
		return ServerDown
	case !s.Answers:
		return ServerNotAsked
	}
	return ServerTrouble
}

// AddToServer appends findings to those of a server.
func AddToServer(s *client.ServerStatus, more ...client.Finding) {
	SetServer(s, slices.Concat(s.Findings, more))
}

// Package explain turns the state machine's findings into English: the reasons for a volume's state, advice
// for the operator, and the replies to commands. It makes no decisions and uses no clock or disk.
//
// A reason names the event and its subject. Advice ends with the command to type. The sentences are
// templates with placeholders in braces, which package health declares with the kinds.
package explain

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Speaker formats messages about one volume from one server's point of view.
type Speaker struct {
	Volume string
	Self   record.ServerID // Self is the server that speaks. If it is zero, the text names every server and can be read anywhere.
	// Passes reports whether this server can forward commands to a peer. If nil, it forwards none.
	Passes func(record.ServerID) bool
	// Refused reports whether a peer has no link because one side refuses the link, so that starting the peer would not
	// help. It may be nil.
	Refused func(record.ServerID) bool
	// Away is set if the text will be read on a server other than Self. The text then names Self instead of saying
	// "this server".
	Away bool
}

// Status returns the reason for a volume's state and the advice for the operator; either may be "". passes reports
// whether this server can forward commands to a peer; see Speaker.Passes.
func Status(v *replica.Status, passes func(record.ServerID) bool) (reason, next string) {
	s := Speaker{Volume: v.Name, Self: v.Self, Passes: passes}
	return s.Reasons(v.Reasons), s.Advice(v.Next)
}

// Findings returns a finding for each reason for a volume's state. The first has the advice.
func (s Speaker) Findings(v *replica.Status) (list finding.List) {
	state := client.VolumeState(v.State)
	for i := range v.Reasons {
		r := &v.Reasons[i]
		f := finding.New(kindOf(r, state), s.reason(r), finding.None)
		if f.Kind != finding.KindOfState(state) {
			f.Server = r.Servers[0].String()
		}
		f.Local = hiddenFromMaster(v, r)
		list = append(list, f)
	}
	return list.Advised(state, s.Next(v.Next))
}

// hiddenFromMaster reports whether r is about a hung or full disk of an asynchronous copy. No write waits for that disk,
// so the master's status does not mention it.
func hiddenFromMaster(v *replica.Status, r *health.Reason) bool {
	self, _ := v.Config.Member(v.Self)
	return self.Role == roster.Async && (r.Why == health.WhyDiskHangs || r.Why == health.WhyNoSpace)
}

// kindsAboutServer has the reasons that get a kind of their own if they are about one server.
var kindsAboutServer = map[health.Why]client.FindingKind{
	health.WhyOutOfSync: finding.OutOfSync,
	health.WhySlow:      finding.SlowServer,
	health.WhyNoSpace:   finding.NoSpace,
}

func kindOf(r *health.Reason, state client.VolumeState) client.FindingKind {
	if kind, ok := kindsAboutServer[r.Why]; ok && len(r.Servers) == 1 {
		return kind
	}
	return finding.KindOfState(state)
}

// Detail formats one reason for the log or a peer. The zero Reason yields "".
func Detail(r health.Reason) string {
	if r.Why == "" { // the common case, which needs no replacer
		return ""
	}
	return Speaker{}.reason(&r)
}

// Args returns a copy of a log line's arguments with reasons and advice formatted as text.
func (s Speaker) Args(args []any) []any {
	out := slices.Clone(args)
	for i, a := range out {
		switch a := a.(type) {
		case []health.Reason:
			out[i] = s.Reasons(a)
		case []health.Advice:
			out[i] = s.Advice(a)
		}
	}
	return out
}

// name returns a server's id, or "this server".
func (s Speaker) name(id record.ServerID) string {
	if id == s.Self && !s.Away {
		return "this server"
	}
	return id.String()
}

// list joins the names of servers with commas and the conjunction last, as in "a, b and c".
func (s Speaker) list(ids []record.ServerID, last string) string {
	words := make([]string, len(ids))
	for i, id := range ids {
		words[i] = s.name(id)
	}
	if n := len(words); n > 1 {
		return strings.Join(words[:n-1], ", ") + " " + last + " " + words[n-1]
	}
	return strings.Join(words, "")
}

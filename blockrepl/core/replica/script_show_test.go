package replica

import (
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Script output: effects as text, in the order of effect.go.

// show prints the effects of one step.
func (s *script) show(n *node, e *Effects) {
	if !s.outcomes {
		s.means(n, e)
	}
	for _, d := range e.Complete {
		switch name := s.ops[d.Op]; {
		case name == "":
		case d.Err != nil:
			s.say("%v refuses %s: %v", n.id, name, d.Err)
		default:
			s.say("%v answers %s, number %d", n.id, name, d.Op.seq)
		}
	}
	for _, id := range e.Reads {
		s.say("%v reads for %s", n.id, s.reads[id])
	}
	for _, a := range e.Abort {
		for name, k := range s.conns {
			if k.id == a.Conn {
				s.say("%v closes %s without a reply: %s", n.id, name, facts([]health.Reason{a.Reason}))
			}
		}
	}
	for _, l := range e.CloseLinks {
		s.say("%v closes the link to %v: %s", n.id, l.Peer, facts([]health.Reason{l.Reason}))
	}
	if o := e.Resync; o != nil && !o.Stop {
		if s.say("%v copies extents from %v", n.id, o.To); o.From != 0 {
			s.say("    beginning at byte %d", o.From)
		}
	}
	for i := range e.Results {
		s.result(n, &e.Results[i])
	}
	for _, note := range e.Notes {
		if note.Warn {
			words := []any{note.Text}
			for _, a := range note.Args {
				switch list := a.(type) {
				case []health.Reason:
					a = facts(list)
				case []health.Advice:
					a = steps(list)
				}
				words = append(words, a)
			}
			s.say("%v warns: %s", n.id, strings.TrimSpace(fmt.Sprintln(words...)))
		}
	}
}

// means prints the internal effects, which clients and operators do not see.
func (s *script) means(n *node, e *Effects) {
	for i := range e.Stores {
		s.store(n, &e.Stores[i])
	}
	for _, m := range e.Sends {
		if text := message(m.Msg); text != "" {
			s.say("%v → %v  %s", n.id, m.To, text)
		}
	}
	for _, st := range e.Streams {
		if st.From != 0 {
			s.say("%v ⇒ %v  records %d..%d of %v", n.id, st.To, st.From, st.End, st.Epoch)
		} else {
			s.say("%v ⇒ %v  records to %d of %v", n.id, st.To, st.End, st.Epoch)
		}
	}
	if e.Apply != 0 {
		s.say("%v applies to %d", n.id, e.Apply)
	}
}

// store prints the interesting parts of a batch.
func (s *script) store(n *node, st *saved.Store) {
	if st.Cut != nil {
		s.say("%v sets aside what is above %d", n.id, st.Cut.Seq)
	}
	if st.Reset != nil {
		s.say("%v begins its journal anew after %d", n.id, st.Reset.Seq)
	}
	for _, rec := range st.Records {
		s.say("%v stores %d %v of %v", n.id, rec.Seq, rec.Kind, rec.Epoch)
	}
	h := st.Hard
	if h == nil {
		return
	}
	old := s.hards[n]
	s.hards[n] = *h
	if h.Promised != old.Promised {
		s.say("%v stores: promised %v", n.id, h.Promised)
	}
	if h.Following != old.Following {
		s.say("%v stores: follows %v", n.id, h.Following)
	}
	if h.State.Compare(&old.State.Roster) != 0 {
		s.say("%v stores: roster %s", n.id, stateText(&h.State))
	}
	if h.DistrustReason != old.DistrustReason && h.DistrustReason != "" {
		s.say("%v stores: not believed, %s", n.id, h.DistrustReason)
	}
	if (h.Resync != nil) != (old.Resync != nil) {
		s.say("%v stores: resyncing %v", n.id, h.Resync != nil)
	}
}

func stateText(st *wire.State) string {
	more := ""
	if n := len(st.Voters()); n < len(st.Members) {
		more = fmt.Sprintf(", %d of %d vote", n, len(st.Members))
	}
	if n := len(st.Forks); n > 0 {
		more += fmt.Sprintf(", %d forks", n)
	}
	return fmt.Sprintf("%d of %v, in sync %s%s", st.Number, st.Epoch, roster.Names(roster.IDs(st.InSync)), more)
}

func (s *script) result(n *node, res *Result) {
	text := "done"
	if res.Err != nil {
		text = res.Err.Error()
	}
	if len(res.Why) > 0 {
		text += ": " + facts(res.Why)
	}
	if rep := res.Report; rep != nil {
		if rep.Split {
			text += "; a split brain"
		}
		if rep.Needs != "" {
			text += "; needs --" + rep.Needs
		}
		if len(rep.Next) > 0 {
			text += "; next: " + steps(rep.Next)
		}
		if rep.MissingFirst != 0 {
			text += fmt.Sprintf("; may miss %d..%d", rep.MissingFirst, rep.MissingLast)
		}
	}
	s.say("%v: %s", n.id, text)
}

func typeName(m wire.Message) string { return strings.TrimPrefix(fmt.Sprintf("%T", m), "*wire.") }

// message formats a message, or returns "" for keep-alive traffic.
func message(m wire.Message) string {
	yes := func(ok bool, why string) string {
		if ok {
			return "yes"
		}
		return "no: " + why
	}
	switch m := m.(type) {
	case *wire.Heartbeat, *wire.HeartbeatAck, *wire.StatusMessage, *wire.Query:
		return ""
	case *wire.Prepare:
		return fmt.Sprintf("Prepare %v", m.Epoch)
	case *wire.Promise:
		return fmt.Sprintf("Promise %v %s", m.Epoch, yes(m.OK, m.Reason))
	case *wire.Join:
		return fmt.Sprintf("Join %v from %d, resync %v, line %d", m.Epoch, m.Match.Seq, m.Resync, m.Last)
	case *wire.Joined:
		return fmt.Sprintf("Joined %v %s", m.Epoch, yes(m.OK && !m.Resync, m.Reason))
	case *wire.Append:
		return fmt.Sprintf("Append commit %d", m.Commit)
	case *wire.Ack:
		return fmt.Sprintf("Ack %v durable %d", m.Epoch, m.Durable.Seq)
	case *wire.Request:
		return fmt.Sprintf("Request %d..%d", m.From, m.To)
	case *wire.Forward:
		return fmt.Sprintf("Forward %d, %d changes", m.Index, len(m.Records))
	case *wire.Refuse:
		return fmt.Sprintf("Refuse: %s", m.Reason)
	case *wire.StateUpdate:
		return "StateUpdate " + stateText(&m.State)
	case *wire.StateAck:
		return fmt.Sprintf("StateAck %d of %v", m.Number, m.Epoch)
	case *wire.ReadIndexOK:
		return fmt.Sprintf("ReadIndexOK commit %d", m.Commit)
	case *wire.HandoverReady:
		return fmt.Sprintf("HandoverReady %s", yes(m.OK, m.Reason))
	}
	return typeName(m)
}

// status shows every server.
func (s *script) status() {
	for _, n := range s.c.nodes {
		if !n.up {
			s.say("%v is down", n.id)
			continue
		}
		v := n.r.Status(s.c.now)
		s.say("%v is %s, %v, last %d, committed %d, applied %d", n.id, roleName(v.Role), v.State, v.Last, v.Committed, v.Applied)
		if len(v.Reasons) > 0 {
			s.say("    because: %s", facts(v.Reasons))
		}
		if len(v.Next) > 0 {
			s.say("    next: %s", steps(v.Next))
		}
	}
}

// facts shows reasons: "waits-for c, down, cut".
func facts(list []health.Reason) string {
	var all []string
	for _, r := range list {
		words := []string{strings.TrimSpace(string(r.Why) + " " + roster.Names(r.Servers))}
		if r.Peer != 0 {
			words = append(words, r.Peer.String())
		}
		for _, n := range []record.Seq{r.Seq, r.Of} {
			if n != 0 {
				words = append(words, fmt.Sprint(n))
			}
		}
		for _, d := range []time.Duration{r.For, r.Others} {
			if d != 0 {
				words = append(words, d.String())
			}
		}
		if r.Disk.Need != 0 {
			words = append(words, fmt.Sprintf("%d of %d MiB in %s", r.Disk.Free>>20, r.Disk.Need>>20, r.Disk.Path))
		}
		if r.Votes.Of != 0 {
			words = append(words, fmt.Sprintf("%d of %d votes, %d needed", r.Votes.Have, r.Votes.Of, r.Votes.Need))
		}
		if r.Role != 0 {
			words = append(words, fmt.Sprintf("role %d", r.Role))
		}
		for _, a := range r.About {
			if ids, ok := a.([]record.ServerID); ok {
				a = roster.Names(ids)
			}
			words = append(words, fmt.Sprint(a))
		}
		if r.Text != "" {
			words = append(words, r.Text)
		}
		switch {
		case r.Cause == nil || r.Cause.Why == "":
		case r.Cause.Why == health.WhyQuoted:
			words = append(words, r.Cause.Text)
		default:
			words = append(words, "because of "+facts([]health.Reason{*r.Cause}))
		}
		all = append(all, strings.Join(words, ", "))
	}
	return strings.Join(all, "; ")
}

// steps shows advice: "start c; or forget c, if c is off".
func steps(list []health.Advice) string {
	var b strings.Builder
	for i, a := range list {
		if a.Then {
			b.WriteString("; then ")
		} else if i > 0 {
			b.WriteString("; or ")
		}
		b.WriteString(strings.Join(append([]string{string(a.Do)}, a.Flags...), " "))
		if len(a.Servers) > 0 {
			b.WriteString(" " + roster.Names(a.Servers))
		}
		if len(a.At) > 0 {
			b.WriteString(", at " + roster.Names(a.At))
		}
		if a.Highest {
			b.WriteString(", at the highest number")
		}
		if len(a.Off) > 0 {
			b.WriteString(", if off " + roster.Names(a.Off))
		}
		if a.Resync {
			b.WriteString(", to resync")
		}
		if a.Loss {
			b.WriteString(", with loss")
		}
		if a.Seq != 0 {
			fmt.Fprintf(&b, " %d", a.Seq)
		}
		if a.Path != "" {
			b.WriteString(" " + a.Path)
		}
	}
	return b.String()
}

func roleName(r wire.Role) string {
	return map[wire.Role]string{wire.RoleSlave: "slave", wire.RoleCandidate: "candidate", wire.RoleMaster: "master", wire.RoleFailed: "failed"}[r]
}

// peers prints a server's view of its peers.
func (s *script) peers(n *node) {
	for _, p := range n.r.Status(s.c.now).Peers {
		text := fmt.Sprintf("%v calls %v %v", n.id, p.Server, p.State)
		if p.Reason.Why != "" {
			text += ": " + facts([]health.Reason{p.Reason})
		}
		s.say("%s", text)
	}
}

// journal prints a journal's durable and quarantined records.
func (s *script) journal(n *node) {
	list := func(recs []*record.Record) string {
		var out []string
		for _, rec := range recs {
			out = append(out, fmt.Sprintf("%d %v %v", rec.Seq, rec.Kind, rec.Epoch))
		}
		return strings.Join(out, ", ")
	}
	s.say("%v holds: %s", n.id, list(n.log))
	if len(n.aside) > 0 {
		s.say("%v set aside: %s", n.id, list(n.aside))
	}
}

// quiescent prints the running servers that need no tick.
func (s *script) quiescent() {
	var ids []record.ServerID
	for _, n := range s.c.nodes {
		if n.up && n.r.Quiescent() {
			ids = append(ids, n.id)
		}
	}
	s.say("resting: %v", ids)
}

package events

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's loop, with the notes and rosters (memberships) of its state machine. Does: derives events
// from them. Goes to: Log.
//
// A master reports a roster, with the reason for the change, once it is in force. Other servers report a roster when
// they store it. Each server compares the roster with the last one that it reported, and may have skipped some in
// between.

// Story derives the events of one volume on one server. It does no I/O, and only the volume's loop uses it.
type Story struct {
	self     record.ServerID
	reported wire.State
	size     int64
	takeover string            // the reason for an automatic takeover
	planned  string            // the reason for a handover that no operator asked for
	lost     map[string]string // the reason for each server's exclusion
}

// NewStory returns a Story that reports changes after the saved state.
func NewStory(self record.ServerID, saved *wire.State) *Story {
	return &Story{self: self, reported: *saved, lost: map[string]string{}}
}

// Noted returns the event that a note of the state machine causes, if any. It also remembers the note's reason for a
// later event about the roster. say turns reasons into words.
func (s *Story) Noted(n *replica.Note, say explain.Speaker) (e client.StateChange, ok bool) {
	args := argsOf(&replica.Note{Args: say.Args(n.Args)})
	switch n.Text {
	case replica.NoteAsks:
		s.planned = ""
		if args["why"] != replica.AsksToPromote {
			s.takeover = ""
		}
	case replica.NoteTakenOver:
		s.planned = args["reason"]
	case replica.NoteTakesOver:
		s.takeover = say.Reasons(firstReason(n)) // the first reason says what happened to the master; the others count the votes
	case replica.NoteWithout, replica.NoteOnContinue:
		for id := range strings.FieldsSeq(args["server"]) {
			s.lost[id] = args["reason"]
		}
	}
	about := notes[replica.ConstantOf(n.Text)]
	if about.text == "" {
		return e, false
	}
	e = client.StateChange{Kind: about.kind, Text: expand(about.text, args), Warn: n.Warn, Args: args}
	switch about.kind {
	case client.EventSplit: // every server on a side reports this, so a shared Fact lets clients drop duplicates
		e.Fact = s.fact("split", "yes")
	case client.EventSplitOver:
		e.Fact = s.fact("split", "no")
	case client.EventSilent, client.EventSlow, client.EventSlowOver:
		args["member"] = args["peer"] + args["server"]
	}
	return e, true
}

// firstReason returns a list with the first of a note's reasons, or nil if it has none.
func firstReason(n *replica.Note) []health.Reason {
	for _, arg := range n.Args {
		if list, ok := arg.([]health.Reason); ok && len(list) > 0 {
			return list[:1]
		}
	}
	return nil
}

// Leads returns the events for the changes in a roster that this server, as the master, has put in force.
func (s *Story) Leads(st *wire.State) []client.StateChange { return s.changes(st, true, false) }

// Heard returns the events for the changes in a roster that this server has stored. It returns nil if this server is
// the master, because Leads then reports them.
func (s *Story) Heard(h *saved.Hard) []client.StateChange {
	if h.State.Master() == s.self {
		return nil
	}
	return s.changes(&h.State, len(h.Epochs) == 1 && h.Epochs[0].First.Seq == 1, true)
}

// changes returns an event for each difference between st and the last reported state. young means that the volume may
// have just been created. heard means that st was decided by another server.
func (s *Story) changes(st *wire.State, young, heard bool) (list []client.StateChange) {
	old := &s.reported
	if st.IsZero() || st.Compare(&old.Roster) == 0 {
		return nil
	}
	add := func(kind client.EventKind, warn bool, topic, value, text string, args ...string) {
		e := client.StateChange{Kind: kind, Text: text, Warn: warn, Heard: heard, Args: map[string]string{}, Order: orderOf(&st.Roster)}
		for i := 0; i+1 < len(args); i += 2 {
			if args[i+1] != "" {
				e.Args[args[i]] = args[i+1]
			}
		}
		e.Fact = st.UUID.String() + " " + topic + "=" + value
		list = append(list, e)
	}
	master := st.Master().String()
	switch {
	case old.IsZero() && young && st.Move.To != s.self:
		add(client.EventCreated, false, "life", "0", "the volume is created; server "+master+" is its master", "master", master)
	case old.IsZero():
		if m, ok := st.Member(s.self); ok {
			add(client.EventMember, false, "member "+m.ID.String(), roles[m.Role], joined(&m), "member", m.ID.String(), "role", roles[m.Role])
		}
	default:
		if old.Master() != st.Master() { // a restart of the master has its own event
			text := "server " + master + " is the master"
			reason := ""
			planned := true
			if !heard {
				text, reason, planned = s.whyMaster(st)
			}
			add(client.EventMaster, !planned, "master", master, because(text, reason), "master", master, "reason", reason)
		}
		s.members(old, st, add)
		s.inSync(old, st, heard, add)
		reportOptions(&old.Roster, &st.Roster, add)
	}
	s.reported = *st
	clear(s.lost)
	s.takeover = ""
	s.planned = ""
	return list
}

// Sized returns the event that the volume was resized, if size differs from that of the previous call.
func (s *Story) Sized(size int64) (e client.StateChange, ok bool) {
	old := s.size
	s.size = size
	if old == 0 || old == size || s.reported.IsZero() {
		return e, false
	}
	n := strconv.FormatInt(size, 10)
	return client.StateChange{Kind: client.EventResized, Text: "the volume has " + units.BytesInText(size) + " now", Fact: s.fact("size", n),
		Heard: s.reported.Master() != s.self, Args: map[string]string{"size_bytes": n}}, true
}

type adder = func(kind client.EventKind, warn bool, topic, value, text string, args ...string)

// members reports added and removed members and changed roles.
func (s *Story) members(old, st *wire.State, add adder) {
	for _, m := range st.Members {
		if was, ok := old.Member(m.ID); !ok || was.Role != m.Role {
			add(client.EventMember, false, "member "+m.ID.String(), roles[m.Role], joined(&m), "member", m.ID.String(), "role", roles[m.Role])
		}
	}
	for _, m := range old.Members {
		if _, ok := st.Member(m.ID); !ok {
			id := m.ID.String()
			add(client.EventMemberGone, false, "member "+id, "gone", "server "+id+" is no longer one of the volume's servers", "member", id)
		}
	}
}

// inSync reports the servers that left or joined the in-sync set.
func (s *Story) inSync(old, st *wire.State, heard bool, add adder) {
	has := func(st *wire.State, id record.ServerID) bool {
		return slices.ContainsFunc(st.InSync, func(m roster.Server) bool { return m.ID == id })
	}
	for _, m := range old.InSync {
		if _, member := st.Member(m.ID); has(st, m.ID) || !member {
			continue
		}
		id := m.ID.String()
		reason := s.lost[id]
		if reason == "" && !heard && old.Epoch != st.Epoch {
			reason = "the server did not answer when server " + s.self.String() + " began to lead"
		}
		add(client.EventExcluded, true, "in-sync "+id, "no", because("server "+id+" is out of sync", reason), "member", id, "reason", reason)
	}
	for _, m := range st.InSync {
		if id := m.ID.String(); !has(old, m.ID) {
			add(client.EventInSync, false, "in-sync "+id, "yes", "server "+id+" is in sync", "member", id)
		}
	}
}

// whyMaster explains how and why this server became master, and whether that was planned.
func (s *Story) whyMaster(st *wire.State) (text, reason string, planned bool) {
	was := s.reported.Master()
	self := s.self.String()
	switch {
	case s.takeover != "":
		return "server " + self + " took over as the master", s.takeover, false
	case s.planned != "":
		return "server " + self + " is the master", "server " + was.String() + " handed over, because " + s.planned, true
	case slices.ContainsFunc(st.InSync, func(m roster.Server) bool { return m.ID == was }):
		return "server " + self + " is the master", "server " + was.String() + " handed over", true
	}
	return "server " + self + " was made the master", "server " + was.String() + " did not answer", false
}

func because(text, reason string) string {
	if reason == "" {
		return text
	}
	return text + ": " + reason
}

var roles = map[roster.Role]string{roster.Copy: client.RoleCopy, roster.Witness: client.RoleWitness, roster.Async: client.RoleAsync}

func joined(m *roster.Member) string {
	return map[roster.Role]string{
		roster.Copy:    "server " + m.ID.String() + " holds a copy",
		roster.Witness: "server " + m.ID.String() + " is a witness",
		roster.Async:   "server " + m.ID.String() + " holds an asynchronous copy",
	}[m.Role]
}

// orderOf returns a string by which rosters sort from oldest to newest.
func orderOf(r *roster.Roster) string {
	return fmt.Sprintf("%012d %s %06d", r.Epoch.Counter, r.Epoch.Server, r.Number)
}

func (s *Story) fact(topic, value string) string {
	return s.reported.UUID.String() + " " + topic + "=" + value
}

// reportOptions reports the options that have changed, as `volume set` spells them.
func reportOptions(old, r *roster.Roster, add adder) {
	before, now := option.OfReport(new(option.Report(old))), option.OfReport(new(option.Report(r)))
	report := func(kind client.EventKind, names []string, fact string, args ...string) {
		changed := now.Only(func(o *option.Option) bool { return slices.Contains(names, o.Name) && now[o.Name] != before[o.Name] })
		if len(changed) > 0 {
			add(kind, false, string(kind), fact, "changed: "+changed.String(), args...)
		}
	}
	number := func(n int64) string { return strconv.FormatInt(n, 10) }
	p := r.Placement
	report(client.EventPlacement, []string{option.HealAfter, option.Tags, option.Apart}, fmt.Sprint(p),
		"heal_after_seconds", number(int64(p.HealAfter.Seconds())), "tags", p.Tags, "apart", p.Apart)
	s := r.Settings
	iops, bandwidth := s.Limits()
	report(client.EventSettings, []string{option.ScrubEvery, option.Snapshots, option.Follow, option.IOPS, option.Bandwidth, option.Backup, option.Label, option.Group}, string(s),
		"scrub_every_seconds", number(int64(s.ScrubEvery().Seconds())), "bookmarks", s.Get(roster.KeySnapshots), "follow", string(s.Follow()),
		"iops", number(iops), "bandwidth_bytes", number(bandwidth))
	policy := r.OnDegraded.String()
	report(client.EventOptions, []string{option.OnDegraded, option.Keep}, policy+" "+number(r.Keep), "on_degraded", policy, "keep_bytes", number(r.Keep))
}

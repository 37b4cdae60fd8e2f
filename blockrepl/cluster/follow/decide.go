package follow

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/pace"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: follower.go, every few seconds. Does: decides whether one volume's master, or a copy, should move to the
// server of its writer. This file does no I/O.

// writer is a client that is attached to the volume for writing, and is still connected.
type writer struct {
	gen    record.Seq
	member record.ServerID // the member at which the client is attached
	door   record.ServerID // the proxy server through which the client connects, or zero
}

func (w writer) host() record.ServerID { return cmp.Or(w.door, w.member) }

// facts is a master's knowledge of one volume.
type facts struct {
	name       string
	status     replica.Status
	writers    []writer
	unanswered record.ServerID // a linked member with an attached client that has not said whether the client is connected; or zero
	newest     record.Seq      // the generation (record number) of the latest attachment of a client, even if that has ended
	// unfit says why each server should not lead. A server without an entry has not answered.
	unfit    map[record.ServerID]string
	draining func(record.ServerID) bool
	now      time.Duration // monotonic
	wall     time.Time
}

const unansweredText = "that server does not answer, or has a link without TLS"

type action uint8

const (
	idle     action = iota
	note            // change a note in the volume's settings; see notes.go
	handOver        // make step.server the master
	fetch           // apply step.changes, then move a copy to step.server
)

// step is the outcome of decide.
type step struct {
	action  action
	server  record.ServerID
	changes roster.Settings
	keep    []record.ServerID // the members that must keep their copies when a copy moves
	why     string            // the reason for the action, or for doing nothing although the writer is elsewhere
}

// memory is what a server remembers of one volume from one decision to the next.
type memory struct {
	stay
	handovers, fetches retry
	handedTo           record.ServerID // the server that this one made the master at handedAt, or zero
	handedAt           time.Duration
	handedAdmissions   int // how often handedTo had entered the in-sync set by then
}

// stay tracks how long the writer has stayed at one server. It is reset when the volume's epoch changes, as with a new
// master.
type stay struct {
	epoch  record.Epoch
	writer writer // the volume's only writer; zero if it has none or several
	newest record.Seq
	since  time.Duration

	candidate  record.ServerID // the intended next master, which has been fit to lead since fitSince; or zero
	admissions int
	fitSince   time.Duration

	requested record.ServerID // the server to which a move of a copy has been requested from package heal, or zero
}

// retry is the backoff between attempts to move the master, or a copy, to one server.
type retry struct {
	server    record.ServerID
	at, pause time.Duration
	why       string
}

func (b *retry) extend(id record.ServerID, now time.Duration, why string) {
	if id != b.server || now > b.at+forgetAfter {
		b.pause = 0
	}
	pause := backoff.Between(retryMin, retryMax).Next(b.pause)
	*b = retry{id, now + pause, pause, why}
}

func (b *retry) holds(id record.ServerID, now time.Duration) bool {
	return id == b.server && now < b.at
}

// decide returns the next step, and updates m.
func (m *memory) decide(f *facts) step {
	m.watch(f)
	r := &f.status.Config.Roster
	w := m.writer
	p := promotionIn(r.Settings)
	if s := m.review(f, p); s.action != idle {
		return s
	}
	var s step
	switch {
	case p.master == f.status.Self && w.gen != 0 && w.host() != p.master:
		s.why = fmt.Sprintf("the operator promoted %s; to follow the writer again: %v", p.master, finding.Run("volume set", f.name, "follow="+string(r.Settings.Follow())))
		m.candidate = record.ServerID{}
	case !p.master.IsZero():
		s = m.lead(f, p.master, MasterAfter, "the operator promoted it")
	case !f.unanswered.IsZero():
		s.why = fmt.Sprintf("a writer may be at %s, but %s", f.unanswered, unansweredText)
		m.candidate = record.ServerID{}
	case w.door.IsZero() || f.status.Config.Shared:
		s = m.lead(f, w.member, f.now-m.since, "the volume's writer is there")
	default:
		m.candidate = record.ServerID{}
	}
	if c := m.copy(f, p); s.action == idle && (c.action != idle || c.why != "") {
		return c
	}
	return s
}

// watch updates m with the volume's only writer, and restarts the timer of its stay when the writer changes. After a
// change of epoch, it counts the last handover as failed if the new master soon fell out of sync.
func (m *memory) watch(f *facts) {
	if f.status.Epoch != m.epoch {
		if !m.handedTo.IsZero() && f.now-m.handedAt < lastsAtLeast && f.lapsed(m.handedTo, m.handedAdmissions) {
			m.handovers.extend(m.handedTo, f.now, "that server failed soon after it had become the master")
		}
		m.stay = stay{epoch: f.status.Epoch}
		m.handedTo = record.ServerID{}
	}
	var only writer
	if len(f.writers) == 1 && f.unanswered.IsZero() {
		only = f.writers[0]
	}
	if only != m.writer || f.newest != m.newest {
		m.writer, m.newest, m.since, m.requested = only, f.newest, f.now, record.ServerID{}
	}
}

// lapsed reports whether a server is out of sync, or has been, however briefly, since its count of admissions to the
// in-sync set had the given value.
func (f *facts) lapsed(id record.ServerID, admissions int) bool {
	readmitted := func(p replica.PeerStatus) bool { return p.Server == id && p.Admissions != admissions }
	return !f.status.Config.HasInSync(id) || slices.ContainsFunc(f.status.Peers, readmitted)
}

// review maintains the note that pins the master to the server that the operator promoted. It adds the host of the
// first writer to the note. It removes the note when the writer has moved, or when that server is being drained or has
// lost its synchronous copy.
func (m *memory) review(f *facts, p promotion) step {
	member, _ := f.status.Config.Member(p.master)
	end := step{action: note, changes: promotion{}.changes()}
	switch host := m.writer.host(); {
	case p.master.IsZero():
		return step{}
	case member.Role != roster.Copy:
		end.why = fmt.Sprintf("%s has no synchronous copy any more", p.master)
	case f.draining(p.master):
		end.why = fmt.Sprintf("%s is being drained", p.master)
	case host.IsZero() || host == p.host:
		return step{}
	case p.host.IsZero():
		return step{action: note, changes: promotion{p.master, host}.changes()}
	case f.now-m.since < MasterAfter:
		return step{}
	default:
		end.why = fmt.Sprintf("the writer has moved from %s to %s", p.host, host)
	}
	return end
}

// lead decides whether to make server id the master. wanted is how long id has been the preferred master. id may be
// zero.
func (m *memory) lead(f *facts, id record.ServerID, wanted time.Duration, why string) step {
	i := slices.IndexFunc(f.status.Peers, func(p replica.PeerStatus) bool { return p.Server == id })
	if i < 0 {
		m.candidate = record.ServerID{}
		return step{}
	}
	p := &f.status.Peers[i]
	obstacle := f.unfitness(p)
	if obstacle != "" {
		m.candidate = record.ServerID{}
	} else if id != m.candidate || p.Admissions != m.admissions {
		m.candidate = id
		m.admissions = p.Admissions
		m.fitSince = f.now
	}
	obstacle = cmp.Or(obstacle, f.reasonToKeepMaster())
	if obstacle == "" && m.handovers.holds(id, f.now) {
		obstacle = m.handovers.why
	}
	switch {
	case wanted < MasterAfter:
	case obstacle != "":
		return step{why: fmt.Sprintf("%s does not become the master: %s", id, obstacle)}
	case f.now-m.fitSince >= MasterAfter:
		return step{action: handOver, server: id, why: why}
	}
	return step{}
}

// unfitness returns why a member should not lead, or "".
func (f *facts) unfitness(p *replica.PeerStatus) string {
	why, answered := f.unfit[p.Server]
	switch {
	case p.Role == roster.Async:
		return "its copy is asynchronous"
	case !p.InSync || p.State != health.Live:
		return "it is not in sync"
	case !answered:
		return unansweredText
	case f.draining(p.Server):
		return "it is being drained"
	case f.slow(p):
		return "it is slow"
	}
	return why
}

// slow reports whether a slave is too slow to become the master. It also suspects a slave that the master has not
// declared slow yet, because that verdict takes longer than MasterAfter.
//
// A volume's only slave is never slow. Its latency includes the network and the master's does not, so distance alone
// would bar it, and writes wait for both disks whichever server leads.
func (f *facts) slow(p *replica.PeerStatus) bool {
	others := f.status.Waits.Mean
	alone := true
	for i := range f.status.Peers {
		if o := &f.status.Peers[i]; o != p && o.Role == roster.Copy {
			alone = false
			if o.InSync {
				others = max(others, o.Waits.Mean)
			}
		}
	}
	if alone {
		return false
	}
	return f.status.Slow.Server == p.Server || pace.Slow{Wait: p.Waits.Mean, Others: others}.Severe()
}

// reasonToKeepMaster returns why the volume should keep its master for now, or "".
func (f *facts) reasonToKeepMaster() string {
	v := &f.status
	switch {
	case v.Changing || v.Config.Move.Cause != 0:
		return "the volume's members are changing"
	case v.State != health.Healthy && v.State != health.Degraded:
		return "the volume is " + string(v.State)
	}
	for i := range v.Peers {
		switch p := &v.Peers[i]; {
		case p.State == health.Resync: // a new master would restart the resync
			return p.Server.String() + " is being resynced"
		case p.InSync && p.State != health.Live:
			return p.Server.String() + " does not keep up"
		}
	}
	return ""
}

// copy decides on moving a copy to the writer's host.
func (m *memory) copy(f *facts, p promotion) step {
	r := &f.status.Config.Roster
	host := m.writer.host()
	member, _ := r.Member(host)
	if r.Settings.Follow() != roster.FollowCopy || host.IsZero() || member.Role == roster.Copy || member.Role == roster.Async {
		m.requested = record.ServerID{}
		return step{}
	}
	if f.now-m.since < CopyAfter {
		return step{}
	}
	var obstacle string
	switch {
	case m.requested != host && slices.Contains(r.Evicted, host) && slices.ContainsFunc(fetchedIn(r.Settings, f.wall), entryOf(host)):
		obstacle = "a copy has moved to the writer's server and away again within a day; to allow another: " + finding.Run("volume set", f.name, "follow=copy").Text
	case f.status.State != health.Healthy:
		obstacle = "the volume is " + string(f.status.State)
	case f.status.Changing || r.Move.Cause != 0:
		return step{}
	case m.fetches.holds(host, f.now):
		obstacle = m.fetches.why
	default:
		s := step{action: fetch, server: host, keep: []record.ServerID{p.master}, why: "the volume's writer is on " + host.String()}
		if f.status.Config.Shared { // moving its tunnel could apply a write twice
			s.keep = append(s.keep, m.writer.member)
		}
		if m.requested != host {
			s.changes = fetched(r.Settings, host, f.wall)
		}
		return s
	}
	return step{why: fmt.Sprintf("no copy moves to %s: %s", host, obstacle)}
}

// recordOutcome records the outcome of a step, and starts the backoff that delays the next attempt.
func (m *memory) recordOutcome(s *step, now time.Duration, err error) {
	switch {
	case s.action == handOver && err == nil:
		m.handedTo = s.server
		m.handedAt = now
		m.handedAdmissions = m.admissions
	case s.action == handOver:
		m.handovers.extend(s.server, now, "the last attempt failed: "+err.Error())
	case s.action == fetch && err == nil: // repeat the request later, because package heal drops it after some failures
		m.requested = s.server
		m.fetches.extend(s.server, now, "the move of the copy has not started yet")
	case s.action == fetch:
		m.fetches.extend(s.server, now, err.Error())
	}
}

package heal

import (
	"maps"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Step 1 of a heal: how long has each member been absent? A copy is absent while it is out of sync, for whatever
// reason, and a witness while it cannot vote.
//
// Every member counts, not only the master, so the count survives a failover. It is also saved in the data directory and
// sent to a server that has just started, so it survives restarts. Durations are stored rather than dates, because
// wall clocks jump; time during which no server runs is not counted.

// absence is one member's unbroken time out of service.
type absence struct {
	since      time.Duration
	relapses   int // how often its server has reconnected and disconnected again during this absence
	admissions int // how often it had entered the in-sync set, as of the last round
}

// looping reports whether the member has returned and left so often, as in a crash loop, that another return no longer
// counts as progress.
func (a absence) looping() bool { return a.relapses >= relapsesMax }

// Absences says how long servers and the members of volumes have been absent. A server saves it, and announces it to
// its peers.
type Absences struct {
	Servers map[record.ServerID]time.Duration                     `json:"servers,omitempty"` // how long each server has been without a link
	Members map[record.VolumeID]map[record.ServerID]MemberAbsence `json:"members,omitempty"`
}

// MemberAbsence is the saved form of an absence.
type MemberAbsence struct {
	For      time.Duration `json:"for"`
	Relapses int           `json:"relapses,omitempty"`
}

// sameAs reports whether a and b differ only in their durations.
func (a Absences) sameAs(b Absences) bool {
	return maps.EqualFunc(a.Servers, b.Servers, func(_, _ time.Duration) bool { return true }) &&
		maps.EqualFunc(a.Members, b.Members, func(x, y map[record.ServerID]MemberAbsence) bool {
			return maps.EqualFunc(x, y, func(m, n MemberAbsence) bool { return m.Relapses == n.Relapses })
		})
}

// watchAbsencesLocked begins and ends the absences of the volumes' members.
func (h *Healer) watchAbsencesLocked(now time.Duration, volumes []observed) {
	h.heals = false
	for i := range volumes {
		o := &volumes[i]
		h.heals = h.heals || o.status.Config.HealAfter != 0
		absent := map[record.ServerID]absence{}
		stay := max(min(o.status.Config.HealAfter, patienceMax), minGraceTimeouts*h.PeerTimeout)
		for j := range o.status.Peers {
			p := &o.status.Peers[j]
			a, was := h.absent[o.ID()][p.Server]
			// A witness counts as back the moment it connects, even between two rounds. So its absence ends only after
			// it has stayed connected for a while.
			unsettled := p.Role == roster.Witness && p.For < stay && (was || h.justReconnectedLocked(now, p.Server))
			if !o.isAbsent(p) && !unsettled {
				continue
			}
			if !was || p.Admissions > a.admissions { // a new absence, or the member was briefly in sync between two rounds
				a = absence{since: now}
			}
			a.admissions = p.Admissions
			if server := h.peers[p.Server]; server != nil && server.Session == 0 {
				a.since = min(a.since, server.since)
			}
			absent[p.Server] = a
		}
		h.absent[o.ID()] = absent
		if len(absent) == 0 {
			delete(h.absent, o.ID())
		}
	}
	// Forget volumes that no longer run, but not just after a start, when a volume may not know its id yet.
	if len(h.absent) > 0 && !h.justStarted(now) {
		running := map[record.VolumeID]bool{}
		for _, v := range h.volumes() {
			running[v.ID()] = true
		}
		maps.DeleteFunc(h.absent, func(id record.VolumeID, _ map[record.ServerID]absence) bool { return !running[id] })
	}
}

// justReconnectedLocked reports whether a server's link is new, and has replaced an earlier one.
func (h *Healer) justReconnectedLocked(now time.Duration, id record.ServerID) bool {
	p := h.peers[id]
	return p != nil && p.lasted != 0 && now-p.since < h.PeerTimeout
}

// isAbsent reports whether a member is out of service: a copy that is out of sync, or a witness that is down or has no
// vote. Only the master also counts a copy that is in sync but down.
func (o *observed) isAbsent(p *replica.PeerStatus) bool {
	switch m, _ := o.status.Config.Member(p.Server); m.Role {
	case roster.Copy:
		return !p.InSync || o.status.Serving && p.State == health.Down
	case roster.Witness:
		return !m.Votes || p.State == health.Down
	}
	return false
}

// conditionsLocked fills in the condition of each member of a volume that this server leads.
func (h *Healer) conditionsLocked(now time.Duration, l *ledVolume, f *Facts) {
	absent := h.absent[l.ID()]
	maps.DeleteFunc(l.progress, func(id record.ServerID, _ *progress) bool { _, ok := absent[id]; return !ok })
	for i := range l.status.Peers {
		p := &l.status.Peers[i]
		profile := h.listed(p.Server)
		m := MemberCondition{Trouble: troubleOf(p), Draining: profile.Draining, Maintenance: profile.Maintenance, Probation: p.Probation}
		m.Spared = p.Reason.Why == health.WhySpared
		m.Avoided = p.Server == f.Roster.Move.To && h.avoid[p.Server] != 0
		server := h.peers[p.Server]
		if server == nil { // the server was retired
			server = &peer{}
		}
		h.leavingLocked(&m, l.ID(), server.leaving)
		if a, ok := absent[p.Server]; ok {
			// A member that makes progress is spared, however long it has been absent.
			m.Stalled = now - h.advancedLocked(now, l, p, server, f.patience(m))
			m.For = now - a.since
			if m.Trouble == "" && m.Stalled >= f.MinGrace {
				m.Trouble = Behind
			}
			m.Slow = m.Trouble == "" && p.Role != roster.Witness && now-max(a.since, server.since) >= slowAfter
		}
		if m.Trouble != "" && server.Session == 0 {
			m.Outage = server.outage
			m.Command = h.stored.Commands[p.Server]
			if server.inOutage != 0 {
				m.GraceLeft = min(outageWindow, f.Roster.HealAfter) - (now - server.inOutage)
			}
		}
		if profile.RanOut { // grant a grace period: the maintenance may have expired while all servers were off, or by a wrong clock after a boot
			m.GraceLeft = max(m.GraceLeft, min(outageWindow, f.Roster.HealAfter)-(now-l.since))
		}
		f.Members[p.Server] = m
	}
}

// troubleOf returns the trouble that a member's status shows directly, or "". It never returns Behind, which shows only
// after a time without progress.
func troubleOf(p *replica.PeerStatus) Trouble {
	switch {
	case p.Failed:
		return Failed
	case p.State == health.Down:
		return Away
	case p.Role == roster.Copy && !p.InSync && p.Disk.Short():
		return Full
	}
	return ""
}

// relapseLocked is called when a server loses its link. It counts a relapse in each volume where that server was
// already absent.
func (h *Healer) relapseLocked(id record.ServerID) {
	for _, members := range h.absent {
		if a, ok := members[id]; ok && !a.looping() {
			a.relapses++
			members[id] = a
		}
	}
}

// absencesLocked returns the absences of servers and members that have lasted longer than the peer timeout.
func (h *Healer) absencesLocked(now time.Duration) (all Absences) {
	for id, p := range h.peers {
		if d := now - p.since; p.Session == 0 && d > h.PeerTimeout && !h.listed(id).Door {
			put(&all.Servers, id, d)
		}
	}
	for volume, members := range h.absent {
		var list map[record.ServerID]MemberAbsence
		for id, a := range members {
			if d := now - a.since; d > h.PeerTimeout {
				put(&list, id, MemberAbsence{d, a.relapses})
			}
		}
		if list != nil {
			put(&all.Members, volume, list)
		}
	}
	return all
}

// adoptLocked takes over saved or announced absences where they are longer than this server's own. The next round drops
// those that have ended. It does nothing unless this server has just started, because later its own observations are
// better: the sender may have been cut off from all servers.
func (h *Healer) adoptLocked(now time.Duration, all Absences) {
	if !h.justStarted(now) {
		return
	}
	for id, d := range all.Servers {
		if p := h.peers[id]; p != nil && p.Session == 0 && p.lasted == 0 {
			p.since = min(p.since, now-d)
		}
	}
	for volume, list := range all.Members {
		members := h.absent[volume]
		for id, theirs := range list {
			own, ok := members[id]
			if !ok {
				own.since = now
			}
			own.since = min(own.since, now-theirs.For)
			own.relapses = max(own.relapses, theirs.Relapses)
			put(&members, id, own)
		}
		h.absent[volume] = members
	}
}

func (h *Healer) justStarted(now time.Duration) bool {
	return now-h.started < startupTimeouts*h.PeerTimeout
}

func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

package transfer

import (
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each new roster, and poll.go. Does: keeps a master's volume degraded from the moment that a copy gets in
// sync until that copy has the snapshots. Goes to: the status.
//
// The copy reports what it lacks too. But the servers answer a status at different times, so only the master's own word
// leaves no moment in which the volume seems healthy.

// admissions has the copies that got in sync under this master, and have not reported all snapshots since. The value
// is the number of the roster that admitted the copy.
type admissions map[record.ServerID]uint64

// after returns the admissions once roster now has followed roster was.
func (a admissions) after(self record.ServerID, was, now *roster.Roster) admissions {
	next := admissions{}
	if now.Master() != self || was.Epoch.IsZero() {
		return next
	}
	for _, id := range roster.Without(roster.IDs(now.InSync), self) {
		if number, open := a[id]; open {
			next[id] = number
		} else if !was.HasInSync(id) {
			next[id] = now.Number
		}
	}
	return next
}

// isComplete reports whether server id has every snapshot that this server has, or will take it from its records.
func (s *pollResult) isComplete(id record.ServerID) bool {
	r := s.reports[id]
	return !slices.ContainsFunc(s.own().Have, func(b snapshot.Snapshot) bool {
		return !r.has(b, false) && (r == nil || r.Resyncing || r.lists(b) || b.Seq <= r.Applied)
	})
}

func (k *Manager) admissions() admissions {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.admitted)
}

// closeAdmissions forgets the copies that s shows complete, and reports whether any are left. asked are the admissions
// from before the poll, because a report says nothing about a copy that was resynced afterwards.
func (k *Manager) closeAdmissions(s *pollResult, asked admissions) (open bool) {
	maps.DeleteFunc(asked, func(id record.ServerID, _ uint64) bool { return !s.isComplete(id) })
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.admitted, func(id record.ServerID, number uint64) bool { return asked[id] == number })
	return len(k.admitted) > 0
}

// admissionFindings names the copies in sync that may still lack a snapshot.
func (k *Manager) admissionFindings() []Finding {
	copies := slices.SortedFunc(maps.Keys(k.admissions()), record.ServerID.Compare)
	if len(copies) == 0 || len(k.o.Store.Inventory().Have) == 0 {
		return nil
	}
	return []Finding{{Why: fmt.Sprintf("the snapshots are not yet on %s", roster.Names(copies))}}
}

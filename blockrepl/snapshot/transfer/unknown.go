package transfer

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a poll on a copy whose resync began without the list of snapshots, and which no current copy could give a
// complete list. Does: rebuilds the list from the outdated and former copies. Goes to: the store of snapshots.

// recoverList acts only if no copy in sync knows the list. An outdated list may bring a removed snapshot back, but
// without it the last content of a snapshot would be discarded unnoticed. recoverList waits until every server that may
// have a list has sent it, because a removed snapshot would otherwise take the name of a later one.
func (k *Manager) recoverList(ctx context.Context, s *pollResult) {
	if !s.noCopyInSyncKnowsList() {
		k.noteListHolders(nil, nil)
		return
	}
	k.ask(ctx, s, s.formerCopies())
	unread, absent := k.unreadCopies(ctx, s)
	awaited := slices.Concat(s.silent(s.own().Copies), roster.Without(unread, s.own().Copies...), absent)
	hasNothing := func(id record.ServerID) bool { return s.reports[id] == nil || len(s.unlisted(s.reports[id])) == 0 }
	k.noteListHolders(awaited, slices.DeleteFunc(s.formerCopies(), hasNothing))
	if len(awaited) > 0 {
		return
	}
	if stored, _ := k.adoptList(s.own(), s.mergeLists(k.o.Found.Snapshots())); stored {
		k.o.Store.SetListUnknown(false)
	}
}

// mergeLists returns one report with the lists of the other servers, and with found. The newest snapshot comes first,
// with its newest hold, because of two entries with one name only the first is adopted.
func (s *pollResult) mergeLists(found []snapshot.Snapshot) *Report {
	all := snapshot.Inventory{Missing: slices.Clone(found)}
	for id, r := range s.reports {
		if id != s.self {
			all.Missing = slices.Concat(all.Missing, r.Have, r.Missing, r.Found)
			all.Ended = append(all.Ended, r.Ended...)
		}
	}
	slices.SortStableFunc(all.Missing, func(a, b snapshot.Snapshot) int {
		return cmp.Or(cmp.Compare(b.Seq, a.Seq), cmp.Compare(b.HoldSeq, a.HoldSeq))
	})
	return &Report{Inventory: all}
}

func (k *Manager) noteListHolders(servers, keepers []record.ServerID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.listHolders = servers
	k.listKeepers = keepers
}

// listFindings names the servers for which recoverList waits.
func (k *Manager) listFindings() []Finding {
	k.mu.Lock()
	servers, keepers := k.listHolders, k.listKeepers
	k.mu.Unlock()
	if len(servers) == 0 || !k.ListUnknown() {
		return nil
	}
	return []Finding{{Why: fmt.Sprintf("snapshots may be missing, because only %s may have their list", roster.Names(servers)), OnlyOn: slices.Concat(servers, keepers),
		Next: finding.Advise("start %s, or repair or replace its disk; %v", roster.Names(servers), retireIfGone(servers[0]))}}
}

// noCopyInSyncKnowsList reports whether this copy is in sync, and all such copies have said that their lists are unknown.
func (s *pollResult) noCopyInSyncKnowsList() bool {
	return s.roster.HasInSync(s.self) && !slices.ContainsFunc(s.roster.InSync, func(o roster.Server) bool {
		r := s.reports[o.ID]
		return r == nil || r.Resyncing || r.Epoch != s.own().Epoch || !r.ListUnknown
	})
}

// unlisted returns the snapshots that r's server has, and of which this server does not know.
func (s *pollResult) unlisted(r *Report) []snapshot.Snapshot {
	return slices.DeleteFunc(slices.Clone(r.Have), s.own().lists)
}

// noMemberKnowsList reports whether members have answered this former copy, and all their lists are unknown.
func (s *pollResult) noMemberKnowsList() bool {
	members := s.members()
	return len(members) > 0 && !slices.ContainsFunc(members, func(id record.ServerID) bool { return !s.reports[id].ListUnknown })
}

package transfer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a start, a new roster, a resync, or a snapshot that is missing here. Does: collects the other
// servers' reports and adopts their lists. Goes to: judge.go, and with its verdicts to the state machine and fetch.go.

// ReportRoute asks a peer which named snapshots it has. Manager.ServeReport serves it.
var ReportRoute = relay.Route[ReportQuery, *Report]{Path: "GET /v1/volumes/{name}/inventory", Plain: true}

// ReportQuery asks for a Report. The peer first waits briefly until it has applied record number Reach.
type ReportQuery struct {
	Reach uint64 `json:"reach,string"`
}

// Report is what one server knows about a volume's named snapshots.
type Report struct {
	snapshot.Inventory
	Epoch   record.Epoch      `json:"epoch,omitzero"` // the epoch that the server leads or follows
	Applied record.Seq        `json:"applied"`        // the inventory reflects every record through this number
	Copies  []record.ServerID `json:"copies"`         // the members that hold data, in its roster
	// Resyncing is set while the server's image is being copied. It then has no snapshot, and its list is unreliable.
	Resyncing bool `json:"resyncing,omitempty"`
	// ListUnknown is set if the server may lack snapshots that it does not list.
	ListUnknown bool `json:"list_unknown,omitempty"`
	// Found lists the named snapshots of the server's found images, for copies that have all lost their lists.
	Found []snapshot.Snapshot `json:"found,omitempty"`
	// Inheriting is the result of Options.Inheriting.
	Inheriting bool `json:"inheriting,omitempty"`
	// Stuck says why the server cannot fetch what it lacks.
	Stuck string `json:"stuck,omitempty"`
	// Untried lists, by the number of each damaged snapshot, the former copies that the server has yet to ask for the
	// unreadable blocks.
	Untried map[record.Seq][]record.ServerID `json:"untried,omitempty"`
}

// ServeReport tells another server which snapshots this server has and lacks. Every snapshot in the report is durable
// here.
func (k *Manager) ServeReport(ctx context.Context, q ReportQuery) (*Report, error) {
	if k.o.Store != nil && k.o.Store.Shelved() {
		return nil, fmt.Errorf("server %s has the wrong image of %s, and so cannot tell which snapshots it has", k.o.Self, k.v.Name())
	}
	wait, cancel := context.WithTimeout(ctx, reachWait)
	defer cancel()
	if k.o.Store != nil && k.v.Consistent() {
		_ = k.o.Applier.Reach(wait, record.Seq(q.Reach)) // on a timeout, Report.Applied shows how far this server got
	}
	r, status, err := k.ownReport(ctx)
	if err == nil {
		r.Found = k.o.Found.Snapshots()
	}
	if err != nil || r.Resyncing {
		return &Report{Epoch: r.Epoch, Copies: r.Copies, Found: r.Found, Resyncing: true}, err
	}
	r.Untried = k.exhaustedHolders(r).untried(r.Have, k.newPoll(r, &status).formerCopies())
	ctx, cancel = context.WithTimeout(ctx, askWait) // so that requests do not pile up on a disk that hangs
	defer cancel()
	return r, k.o.Store.SyncWithin(ctx)
}

// ownReport returns this server's report. It reads the applied record number before the inventory of snapshots, so that
// the inventory reflects at least the records through that number.
func (k *Manager) ownReport(ctx context.Context) (*Report, replica.Status, error) {
	if k.o.Store == nil {
		return &Report{}, replica.Status{}, fmt.Errorf("server %s has no image of %s", k.o.Self, k.v.Name())
	}
	applied := k.o.Applier.Applied()
	unknown := k.ListUnknown() // before the inventory, which a poll may complete meanwhile
	status, err := k.v.StatusSoon(ctx)
	r := &Report{Inventory: k.o.Store.Inventory(), Epoch: status.Epoch, Applied: applied, Copies: status.Config.Copies(), Resyncing: status.Resync != nil || status.Blank}
	r.Stuck = k.obstacle()
	r.ListUnknown = unknown
	r.Inheriting = k.o.Inheriting()
	return r, status, err
}

// round asks the other copies about their snapshots as far as needed, acts on their reports, and reports whether
// another round must follow.
func (k *Manager) round(ctx context.Context) (open bool) {
	if resets := k.resets.Load(); resets != k.heardAt {
		k.heard = map[record.ServerID]bool{}
		k.heardAt = resets
	}
	admitted := k.admissions()
	own, status, err := k.ownReport(ctx)
	if err != nil {
		return true
	}
	if status.Blank || !slices.Contains(own.Copies, k.o.Self) {
		k.note(nil, moveWait{})
		return status.Changing
	}
	s := k.newPoll(own, &status)
	moves := status.Role == wire.RoleMaster && s.moveEnds()
	all := moves || own.ListUnknown || k.o.Store.Lacks() || len(admitted) > 0 && len(own.Have) > 0
	k.ask(ctx, s, slices.DeleteFunc(slices.Clone(own.Copies), func(id record.ServerID) bool {
		return !all && k.heard[id]
	}))
	k.adopt(s)
	if k.ListUnknown() {
		k.recoverList(ctx, s)
	}
	if !all && k.o.Store.Lacks() {
		k.pollNow() // a snapshot has turned out to be missing, so the next round asks all copies
		return true
	}
	own.ListUnknown = k.ListUnknown()
	own.Inventory = k.o.Store.Inventory()
	s.exhausted = k.exhaustedHolders(own)
	if slices.ContainsFunc(s.wants(), func(w want) bool { return len(w.sources) == 0 }) {
		k.ask(ctx, s, s.formerCopies())
		s.unread, s.absent = k.unreadCopies(ctx, s)
	}
	k.former = s.formerCopies()
	incomplete := k.closeAdmissions(s, admitted)
	// A resync and the end of a move rely on the snapshots here, so a power cut must not take them.
	durable := k.o.Store.SyncWithin(ctx) == nil
	wants := s.wants()
	if status.Serving && s.awaitsDisk() && slices.ContainsFunc(wants, func(w want) bool { return len(w.unsure) > 0 }) {
		k.pause.Store(min(k.pause.Load(), int64(pauseForDisk/2)))
	}
	wait := moveWait{}
	if moves {
		wait = s.moveWait()
		if wait.why == "" && durable {
			k.v.Post(replica.Carried{Epoch: s.roster.Epoch, Number: s.roster.Number})
		}
	}
	if durable {
		k.spare(s)
	}
	k.note(k.confirmLosses(wants, status.Serving, len(s.unread) > 0), wait)
	if k.v.Consistent() {
		k.markFound(wants)
		k.startFetch(wants)
	}
	unheard := slices.ContainsFunc(own.Copies, func(id record.ServerID) bool { return id != k.o.Self && !k.heard[id] })
	return len(wants) > 0 || moves || unheard || incomplete || !durable || own.ListUnknown || status.Changing // poll on during a change, because a master sees only the roster in force
}

// unreadCopies returns the servers for pollResult.unread and pollResult.absent.
func (k *Manager) unreadCopies(ctx context.Context, s *pollResult) (unread, absent []record.ServerID) {
	list := slices.DeleteFunc(s.silent(k.former), func(id record.ServerID) bool { return !slices.Contains(s.own().Copies, id) })
	failed, absent := k.v.FailedOn(ctx, s.silent(s.formerCopies()), askWait)
	return append(list, failed...), absent
}

func (k *Manager) newPoll(own *Report, status *replica.Status) *pollResult {
	return &pollResult{self: k.o.Self, roster: &status.Config.Roster, peers: status.Peers, floor: k.o.Applier.Applying(), reports: map[record.ServerID]*Report{k.o.Self: own}}
}

// ask requests reports in parallel from those of servers that have none in s yet, and adds the answers to s.
func (k *Manager) ask(ctx context.Context, s *pollResult, servers []record.ServerID) {
	ctx, cancel := context.WithTimeout(ctx, queueWait)
	defer cancel()
	servers = s.silent(servers)
	for _, r := range relay.AskAll(ctx, servers, func(ctx context.Context, id record.ServerID) (*Report, error) { return k.reportOf(ctx, id, s.floor) }) {
		if r.Answer != nil && r.Err == nil {
			s.reports[r.From] = r.Answer
		}
	}
}

func (k *Manager) reportOf(ctx context.Context, id record.ServerID, reach record.Seq) (*Report, error) {
	release, err := k.o.Transfers.ask(ctx, id)
	if err != nil {
		return nil, err
	}
	defer release()
	return ReportRoute.On(k.v.Name(), k.v.UUID()).Within(askWait).Call(ctx, k.o.Relay, id, ReportQuery{uint64(reach)})
}

// adopt merges into the local list of snapshots the lists of the servers that have applied every record that this
// server has. It skips the others, because they may still list a removed snapshot.
func (k *Manager) adopt(s *pollResult) {
	for id, r := range s.reports {
		if id == s.self || !s.current(r) {
			continue
		}
		stored, whole := k.adoptList(s.own(), r)
		k.heard[id] = k.heard[id] || stored && whole
		if stored && whole && !r.ListUnknown {
			k.o.Store.SetListUnknown(false)
		}
	}
}

// adoptList merges into the local list those snapshots of r whose records this server has applied. whole is false if r
// also has later snapshots.
func (k *Manager) adoptList(own, r *Report) (stored, whole bool) {
	named := slices.Concat(r.Have, r.Missing)
	applied := slices.DeleteFunc(slices.Clone(named), func(b snapshot.Snapshot) bool { return b.Seq > own.Applied })
	stored, err := k.o.Store.Adopt(applied, r.Ended, own.Edits)
	if err != nil {
		k.o.Logger.Debug("the list of snapshots is not stored yet", "err", err)
	}
	return stored && err == nil, len(applied) == len(named)
}

// spare tells the state machine which servers must not be resynced yet, because they may have the only content of a
// snapshot. While a resync waits, the fetch is as urgent as that resync.
func (k *Manager) spare(s *pollResult) {
	k.delayed = 0
	for _, p := range s.peers {
		if isSpared(p) {
			k.delayed++
		}
	}
	switch {
	case k.delayed == 0:
		k.fetchGate.SetRank(pacer.Restore)
	case s.hasOneCopy():
		k.fetchGate.SetRank(pacer.LastCopy)
	default:
		k.fetchGate.SetRank(pacer.Heal)
	}
	k.v.Post(s.spare())
}

// confirmLosses returns the fate of each wanted snapshot. A snapshot counts as lost only after no copy has had it for
// lostAfter. The master records each loss, and reports it once. If unread is set, a former copy may still have the
// snapshots, so the recorded losses are withdrawn.
func (k *Manager) confirmLosses(wants []want, master, unread bool) map[record.Seq]fate {
	fates := map[record.Seq]fate{}
	missingSince := map[record.Seq]time.Time{}
	for _, w := range wants {
		if w.lost {
			since, ok := k.missingSince[w.Seq]
			if !ok {
				since = time.Now()
			}
			missingSince[w.Seq] = since
			if !w.Lost && time.Since(since) < lostAfter {
				continue
			}
		}
		if w.Lost && len(w.sources) == 0 && !unread {
			w.lost = true // it stays lost if a copy falls silent, because that copy did not have it either
		}
		fates[w.Seq] = w.fate
		if (master || w.Lost) && w.Lost != w.lost && k.o.Store.NoteLost(w.Snapshot, w.lost) && w.lost {
			k.v.Lost(w.Snapshot)
		}
	}
	k.missingSince = missingSince
	return fates
}

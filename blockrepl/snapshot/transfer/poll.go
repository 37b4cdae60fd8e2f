package transfer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a start, a new roster, a resync, or a snapshot that is missing here. Does: collects the other
// servers' reports and adopts their lists. Goes to: judge.go, and with its verdicts to the state machine and fetch.go.

// ReportRoute leads to Manager.ServeReport.
var ReportRoute = relay.Route[ReportQuery, *Report]{Path: "GET /v1/volumes/{name}/inventory"}

// ReportQuery delays the answer until the number Reach is applied, but only briefly.
type ReportQuery struct {
	Reach uint64 `json:"reach,string"`
}

// Report is what one server knows about a volume's named snapshots.
type Report struct {
	snapshot.Inventory
	Epoch   record.Epoch      `json:"epoch,omitzero"` // that the server leads or follows
	Applied record.Seq        `json:"applied"`        // the lists reflect every record through it
	Copies  []record.ServerID `json:"copies"`         // the members that hold data, in its roster
	// Resyncing is set while the server's image is being copied. It then has no snapshot, and its list is unreliable.
	Resyncing bool `json:"resyncing,omitempty"`
	// Stuck says why the server cannot fetch what it lacks.
	Stuck string `json:"stuck,omitempty"`
}

// ServeReport answers another server. Every snapshot in it is durable here.
func (k *Manager) ServeReport(ctx context.Context, q ReportQuery) (*Report, error) {
	wait, cancel := context.WithTimeout(ctx, reachWait)
	defer cancel()
	if k.o.Store != nil && k.v.Consistent() {
		_ = k.o.Applier.Reach(wait, record.Seq(q.Reach)) // the report shows how far it got
	}
	r, _, err := k.ownReport(ctx)
	if err != nil || r.Resyncing {
		return &Report{Epoch: r.Epoch, Copies: r.Copies, Resyncing: true}, err
	}
	ctx, cancel = context.WithTimeout(ctx, askWait) // a disk that hangs must not collect requests
	defer cancel()
	return r, k.o.Store.SyncWithin(ctx)
}

// ownReport reads the number first and the lists last, so that the lists are at least as new as the number.
func (k *Manager) ownReport(ctx context.Context) (*Report, replica.Status, error) {
	if k.o.Store == nil {
		return &Report{}, replica.Status{}, fmt.Errorf("server %s has no image of %s", k.o.Self, k.v.Name())
	}
	applied := k.o.Applier.Applied()
	status, err := k.v.StatusSoon(ctx)
	r := &Report{Inventory: k.o.Store.Inventory(), Epoch: status.Epoch, Applied: applied, Copies: status.Config.Copies(), Resyncing: status.Resync != nil || status.Blank}
	r.Stuck = k.obstacle()
	return r, status, err
}

// round surveys the other copies if anything is open, acts on the result, and reports whether to repeat that.
func (k *Manager) round(ctx context.Context) (open bool) {
	if resets := k.resets.Load(); resets != k.heardAt {
		k.heard = map[record.ServerID]bool{}
		k.heardAt = resets
	}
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
	all := moves || k.o.Store.Lacks()
	k.ask(ctx, s, slices.DeleteFunc(slices.Clone(own.Copies), func(id record.ServerID) bool {
		return !all && k.heard[id]
	}))
	k.adopt(s)
	if !all && k.o.Store.Lacks() {
		k.poke() // the next round asks everybody
		return true
	}
	own.Inventory = k.o.Store.Inventory()
	if slices.ContainsFunc(s.wants(), func(w want) bool { return len(w.sources) == 0 }) {
		k.ask(ctx, s, s.formerCopies())
	}
	wants := s.wants()
	wait := moveWait{}
	if moves {
		wait = s.moveWait()
		if wait.why == "" && k.o.Store.SyncWithin(ctx) == nil { // the master may be the new member
			k.v.Post(replica.Carried{Epoch: s.roster.Epoch, Number: s.roster.Number})
		}
	}
	k.spare(s)
	k.note(k.confirmLosses(wants, status.Serving), wait)
	if k.v.Consistent() {
		k.startFetch(wants)
	}
	unheard := slices.ContainsFunc(own.Copies, func(id record.ServerID) bool { return id != k.o.Self && !k.heard[id] })
	return len(wants) > 0 || moves || unheard || status.Changing // a master sees only the roster in force
}

func (k *Manager) newPoll(own *Report, status *replica.Status) *pollResult {
	return &pollResult{self: k.o.Self, roster: &status.Config.Roster, floor: k.o.Applier.Applying(), reports: map[record.ServerID]*Report{k.o.Self: own}}
}

// ask adds the reports of those servers that the survey lacks, in parallel.
func (k *Manager) ask(ctx context.Context, s *pollResult, servers []record.ServerID) {
	ctx, cancel := context.WithTimeout(ctx, queueWait)
	defer cancel()
	servers = slices.DeleteFunc(slices.Clone(servers), func(id record.ServerID) bool { return s.reports[id] != nil })
	for _, r := range relay.AskAll(ctx, servers, func(ctx context.Context, id record.ServerID) (*Report, error) { return k.reportOf(ctx, id, s.floor) }) {
		switch _, plain := k.v.Link(r.From); {
		case r.Answer != nil && r.Err == nil:
			s.reports[r.From] = r.Answer
		case plain:
			s.plain = append(s.plain, r.From)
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

// adopt merges the lists of the servers that have applied all that this one has. Any other may still list a
// removed snapshot.
func (k *Manager) adopt(s *pollResult) {
	for id, r := range s.reports {
		if id == s.self || !s.current(r) {
			continue
		}
		stored, whole := k.adoptList(s.own(), r)
		k.heard[id] = k.heard[id] || stored && whole
	}
}

// adoptList merges the snapshots of r that this server would have taken by now. whole is false if r has later ones.
func (k *Manager) adoptList(own, r *Report) (stored, whole bool) {
	named := slices.Concat(r.Have, r.Missing)
	applied := slices.DeleteFunc(slices.Clone(named), func(b snapshot.Snapshot) bool { return b.Seq > own.Applied })
	stored, err := k.o.Store.Adopt(applied, r.Ended, own.Edits)
	if err != nil {
		k.o.Logger.Debug("the list of snapshots is not stored yet", "err", err)
	}
	return stored && err == nil, len(applied) == len(named)
}

// spare keeps the master from resyncing a server that has the last content of a snapshot.
func (k *Manager) spare(s *pollResult) {
	ev, holds := s.spare(false)
	switch {
	case !holds:
		k.spareSince = time.Time{}
	case k.spareSince.IsZero():
		k.spareSince = time.Now()
	case time.Since(k.spareSince) > spareMax && time.Since(k.progressed()) > spareMax:
		ev, _ = s.spare(true)
	}
	k.v.Post(ev)
}

// confirmLosses returns the fate of each wanted snapshot. The master reports a loss, once.
func (k *Manager) confirmLosses(wants []want, master bool) map[record.Seq]fate {
	fates := map[record.Seq]fate{}
	unheld := map[record.Seq]time.Time{}
	for _, w := range wants {
		if w.lost {
			since, ok := k.unheld[w.Seq]
			if !ok {
				since = time.Now()
			}
			unheld[w.Seq] = since
			if !w.Lost && time.Since(since) < lostAfter {
				continue
			}
		}
		if w.Lost && len(w.sources) == 0 {
			w.lost = true // a copy that has fallen silent since had none either
		}
		fates[w.Seq] = w.fate
		if (master || w.Lost) && w.Lost != w.lost && k.o.Store.NoteLost(w.Snapshot, w.lost) && w.lost {
			k.v.Lost(w.Snapshot)
		}
	}
	k.unheld = unheld
	return fates
}

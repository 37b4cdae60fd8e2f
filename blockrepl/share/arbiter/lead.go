package arbiter

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the gateways' servers, with their reports, and the job. Does: reads the volume's client map under the
// master's lease, and passes it with the reports to election.Master. Goes to: the orders and prompts.

// led is a share whose volume this server leads.
type led struct {
	*election.Master
	epoch     record.Epoch
	decidedAt time.Duration
}

// sight is a volume on its serving master.
type sight struct {
	id record.VolumeID
	volume.State
	// volume is valid if State.Leased is set. The lease was held after the client map was read.
	volume election.Volume
	// stored is the newest version of the share's state according to the volume's log, or nil.
	stored *writers.ShareState
}

// look returns the state of a volume, and false unless this server is its serving master.
func (s *Service) look(ctx context.Context, id record.VolumeID) (seen sight, leads bool) {
	v := s.host.ByID(id)
	if v == nil {
		return seen, false
	}
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	v.RenewLease(ctx)
	seen = sight{id: id, State: v.State()}
	if !seen.Leased {
		return seen, seen.Serving
	}
	clients, err := v.ClientMap(ctx)
	after := v.State()
	seen.Leased = err == nil && after.Leased && after.Epoch == seen.Epoch
	seen.volume = s.describe(&clients, &after)
	seen.stored = clients.ShareState
	seen.volume.Superseded = sharemeta.EntryIn(s.dir.Metadata(), id).IsSuperseded(clients.Standby)
	seen.volume.Obstacle = cmp.Or(seen.volume.Obstacle, whyStateIsOutdated(s.dir.Metadata(), &seen))
	return seen, true
}

// describe returns what package election needs to know of a volume. It reorders the entries of clients.
func (s *Service) describe(clients *writers.ClientMap, state *volume.State) election.Volume {
	newest := clients.Rival("", false)
	v := election.Volume{AsOf: uint64(clients.AsOf), Writer: newest.Identity, Token: newest.Token, IsCordoned: s.isCordoned}
	v.Attached = newest.Attached && s.dir.Sees(newest.Server).Linked()
	slices.SortFunc(clients.Entries, func(a, b writers.Entry) int { return cmp.Compare(b.Gen, a.Gen) })
	for _, e := range clients.Entries {
		if name, ok := election.GatewayOf(e.Identity); ok {
			v.Gateways = append(v.Gateways, name)
		}
	}
	for _, server := range state.Roster.InSync {
		v.Copies = append(v.Copies, server.ID.String())
	}
	if clients.Rollback != nil {
		v.Obstacle = "the volume is being rolled back"
	}
	return v
}

// ledLocked returns the share of a volume in the sight's epoch. It returns nil if a later epoch has begun.
func (s *Service) ledLocked(seen *sight) *led {
	l := s.led[seen.id]
	if l == nil || l.epoch.Less(seen.Epoch) {
		now := s.host.Monotonic()
		l = &led{Master: election.NewMaster(seen.id.String(), s.host.ID.String(), now), epoch: seen.Epoch, decidedAt: now}
		s.led[seen.id] = l
	}
	if l.epoch != seen.Epoch {
		return nil
	}
	return l
}

func (s *Service) decideLocked(l *led, seen *sight) {
	l.decidedAt = s.host.Monotonic()
	l.Decide(l.decidedAt, seen.volume)
}

// serveReports answers a gateway's reports on the shares that this server leads.
func (s *Service) serveReports(ctx context.Context, q batch) ([]election.Order, error) {
	d := s.shares()
	orders := make([]election.Order, len(q.Reports))
	prompts := make([][]election.Sender, len(q.Reports))
	var all sync.WaitGroup
	for i, r := range q.Reports {
		if id, defined := d.ids[r.VolumeID]; defined {
			all.Go(func() { orders[i], prompts[i] = s.answer(ctx, id, q.Sender, r) })
		}
	}
	all.Wait()
	s.prompt(slices.Concat(prompts...))
	return slices.DeleteFunc(orders, func(order election.Order) bool { return order.VolumeID == "" }), nil
}

// answer returns the order for one report, or the zero Order, and the gateways to prompt.
func (s *Service) answer(ctx context.Context, id record.VolumeID, from election.Sender, r election.Report) (election.Order, []election.Sender) {
	seen, leads := s.look(ctx, id)
	if !leads {
		return election.Order{}, nil
	}
	r.Obstacle = election.Text(r.Obstacle)
	r.Failure = election.Text(r.Failure)
	r.Outdated = election.Text(r.Outdated)
	r.Stranger = election.Text(r.Stranger)
	r.Connections = r.Connections[:min(len(r.Connections), election.ConnectionsMax)]
	var expired []election.Expiry
	defer func() { s.emitExpiries(id, from.Gateway, expired) }() // after the mutex is released
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.ledLocked(&seen)
	if l == nil {
		return election.Order{}, nil
	}
	accepted := l.Hear(s.host.Monotonic(), from, r)
	expired = l.Expiries()
	if !accepted || !seen.Leased { // rule G7
		return election.Order{}, nil
	}
	s.decideLocked(l, &seen)
	return l.Order(from.Gateway), l.Prompts()
}

// emitExpiries adds an event for each NFS client that has lost its locks.
func (s *Service) emitExpiries(id record.VolumeID, gateway string, expired []election.Expiry) {
	for _, e := range expired {
		listed, _ := s.dir.Metadata().Volume(id)
		who := strconv.Quote(e.Client)
		args := map[string]string{"client": e.Client, "gateway": gateway, "reason": e.Reason}
		if e.Address.IsValid() {
			who += " at " + e.Address.String()
			args["address"] = e.Address.String()
		}
		s.host.Emit(client.StateChange{Kind: client.EventShareClientExpired, Volume: listed.Name, Warn: true, Args: args,
			Text: "NFS client " + who + " has lost any locks that it had, because " + e.Reason})
	}
}

// decideUnreported decides about the shares on which no gateway has reported lately, and forgets the shares that this
// server no longer leads.
func (s *Service) decideUnreported(ctx context.Context, d *definitions) {
	var all sync.WaitGroup
	defer all.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.led, func(id record.VolumeID, l *led) bool {
		_, defined := d.ids[id.String()]
		v := s.host.ByID(id)
		return !defined || v == nil || v.State().Epoch != l.epoch
	})
	for _, definition := range d.list {
		id := d.ids[definition.VolumeID]
		l := s.led[id]
		if v := s.host.ByID(id); v != nil && v.State().Serving && (l == nil || s.host.Monotonic()-l.decidedAt >= election.ReportEvery) {
			all.Go(func() { s.decide(ctx, id, func(*led) {}) })
		}
	}
}

// decide brings the decisions about a share up to date, before and after it calls change. It does nothing unless this
// server leads the volume under its lease.
func (s *Service) decide(ctx context.Context, id record.VolumeID, change func(*led)) {
	seen, leads := s.look(ctx, id)
	if !leads {
		return
	}
	var prompts []election.Sender
	s.mu.Lock()
	if l := s.ledLocked(&seen); l != nil && seen.Leased {
		s.decideLocked(l, &seen)
		change(l)
		s.decideLocked(l, &seen)
		prompts = l.Prompts()
	}
	s.mu.Unlock()
	s.prompt(prompts)
}

// Led returns the status of a share if this server is its volume's serving master. It does not block.
func (s *Service) Led(id record.VolumeID) (client.ShareStatus, bool) {
	servable, defined := sharemeta.ServableIn(s.dir.Metadata(), id)
	v := s.host.ByID(id)
	if !defined || v == nil {
		return client.ShareStatus{}, false
	}
	seen := sight{id: id, State: v.State()}
	if !seen.Serving {
		return client.ShareStatus{}, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.ledLocked(&seen)
	if l == nil {
		return client.ShareStatus{}, false
	}
	status := l.Status()
	status.Share = servable.Share
	if s.host.Monotonic()-l.decidedAt > election.Lease {
		status.State = client.ShareUnserved
		status.Reason = "the volume's master cannot confirm the gateway; see `" + finding.Run("status", servable.Volume).Text + "`"
	}
	return status, true
}

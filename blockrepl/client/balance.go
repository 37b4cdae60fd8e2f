package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
)

// Move transfers a volume's mastership from one server to another.
type Move struct {
	Volume string `json:"volume"` // required: the volume's name
	From   string `json:"from"`   // the server that is the master before
	To     string `json:"to"`     // required: the server that is the master afterwards
}

// Leads returns, for each responding server, the number of volumes of which it is the master.
func (s *ClusterStatus) Leads() map[string]int {
	leads := map[string]int{}
	for i := range s.Servers {
		if s.Servers[i].Answers {
			leads[s.Servers[i].Server] = 0
		}
	}
	for i := range s.ClusterVolumes {
		if _, ok := leads[s.ClusterVolumes[i].Master]; ok {
			leads[s.ClusterVolumes[i].Master]++
		}
	}
	return leads
}

// Moves returns a short list of moves that balance the masters. Afterwards no server is the master of two more volumes
// than another server that could take one of them over. All volumes weigh the same. Only healthy volumes move, and only
// to in-sync servers. Volumes with MasterStays count, but do not move. The result is deterministic.
func (s *ClusterStatus) Moves() []Move {
	b := balance{leads: s.Leads(), master: map[string]string{}, able: map[string][]string{}}
	for i := range s.Servers {
		if s.Servers[i].Draining || s.Servers[i].InMaintenance() { // such a server hands its volumes over by itself, and accepts none
			delete(b.leads, s.Servers[i].Server)
		}
	}
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		if _, answers := b.leads[v.Master]; answers && v.State == StateHealthy && v.MasterStays == "" {
			b.volumes = append(b.volumes, v.Name)
			b.master[v.Name] = v.Master
			b.able[v.Name] = b.mayLead(v)
		}
	}
	slices.Sort(b.volumes)
	before := maps.Clone(b.master)
	for b.improve() {
	}
	var moves []Move
	for _, v := range b.volumes {
		if b.master[v] != before[v] {
			moves = append(moves, Move{Volume: v, From: before[v], To: b.master[v]})
		}
	}
	return moves
}

// balance is the assignment of masters during the search for moves.
type balance struct {
	leads   map[string]int
	volumes []string // movable volumes, sorted
	master  map[string]string
	able    map[string][]string // by volume, the servers that could become its master
}

func (b *balance) mayLead(v *ClusterVolume) (able []string) {
	for _, m := range v.Roster {
		if _, answers := b.leads[m.Server]; answers && m.Role == RoleCopy && m.InSync {
			able = append(able, m.Server)
		}
	}
	return able
}

// improve shifts one mastership to a server that leads at least two fewer volumes, and reports whether it
// could. That may take a chain of moves, because not every server has every volume.
func (b *balance) improve() bool {
	servers := slices.Sorted(maps.Keys(b.leads))
	slices.SortStableFunc(servers, func(x, y string) int { return cmp.Compare(b.leads[y], b.leads[x]) })
	for _, from := range servers {
		if chain := b.chain(from); chain != nil {
			b.leads[from]--
			b.leads[chain[len(chain)-1].To]++
			for _, m := range chain {
				b.master[m.Volume] = m.To
			}
			return true
		}
	}
	return false
}

// chain returns the shortest chain of moves that shifts one mastership from the given server to the least loaded server
// that it can reach. It returns nil if no chain improves the balance.
func (b *balance) chain(from string) (best []Move) {
	least := b.leads[from] - 1
	chains := map[string][]Move{from: nil}
	for next := []string{from}; len(next) > 0; next = next[1:] {
		for _, v := range b.volumes {
			if b.master[v] != next[0] {
				continue
			}
			for _, to := range b.able[v] {
				if _, seen := chains[to]; seen {
					continue
				}
				chains[to] = append(slices.Clone(chains[next[0]]), Move{Volume: v, From: next[0], To: to})
				if b.leads[to] < least {
					best = chains[to]
					least = b.leads[to]
				}
				next = append(next, to)
			}
		}
	}
	return best
}

// Promoter makes a server the master of a volume.
type Promoter func(ctx context.Context, server, volume string, q PromoteRequest) (PromoteReport, error)

// Carry performs the move, by a dry run and then a real call of promote. If a graceful handover is impossible, for
// example because the master has gone, it changes nothing and returns an error. If the problem appears only during the
// real call, the error has CodeIncomplete. The volume's clients pause for a few milliseconds.
func (m Move) Carry(ctx context.Context, promote Promoter) error {
	for _, dryRun := range []bool{true, false} {
		r, err := promote(ctx, m.To, m.Volume, PromoteRequest{DryRun: dryRun, Automatic: true})
		switch {
		case err != nil:
			return fmt.Errorf("move %s from %s to %s: %w", m.Volume, m.From, m.To, err)
		case r.Allowed && r.Already:
			return nil
		case !r.Allowed:
			return refusedMove("%s stays on %s: %s", m.Volume, m.From, r.Reason)
		case !r.Graceful && dryRun:
			return refusedMove("%s stays on %s: that server no longer leads it, or does not answer", m.Volume, m.From)
		case r.Warning != "" && dryRun:
			return refusedMove("%s stays on %s: %s", m.Volume, m.From, r.Warning)
		case !r.Graceful || r.Warning != "":
			why := cmp.Or(r.Warning, m.From+" did not hand it over")
			return &CommandError{Code: CodeIncomplete, Text: fmt.Sprintf("%s is on %s now, but %s", m.Volume, m.To, why)}
		}
	}
	return nil
}

func refusedMove(format string, args ...any) error {
	return &CommandError{Code: CodeRefused, Cause: CauseState, Text: fmt.Sprintf(format, args...)}
}

// BalanceRequest is the body of POST /v1/balance, which hands masters over one after another, and stops at the first
// failure. It never takes a volume from a master that does not answer.
type BalanceRequest struct {
	// Move is the only handover to make, such as one from a dry run. Without it, the server spreads all masters evenly.
	Move   *Move `json:"move,omitempty"`
	DryRun bool  `json:"dry_run,omitempty"` // only list the handovers, without checking that they are possible
}

// BalanceReport is the answer to a BalanceRequest.
type BalanceReport struct {
	Moves []Move `json:"moves"` // the handovers that were made, or would be
}

// Balance hands masters over. Servers before release 0.6.0 refuse it.
func (c *Client) Balance(ctx context.Context, q BalanceRequest) (BalanceReport, error) {
	return post[BalanceReport](ctx, c, "/v1/balance", q)
}

// Move transfers a volume's mastership; see [Move.Carry].
func (c *Client) Move(ctx context.Context, m Move) error {
	if c.UUID == "" { // a BalanceRequest cannot name a uuid
		_, err := c.Balance(ctx, BalanceRequest{Move: &m})
		if !lacksRoute(err) { // a server of release 0.5.0 leaves the steps to its client
			return err
		}
	}
	return m.Carry(ctx, func(ctx context.Context, server, volume string, q PromoteRequest) (PromoteReport, error) {
		there := *c
		there.Server = server
		return there.Promote(ctx, volume, q)
	})
}

package balance

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Leads returns, for each responding server, the number of volumes of which it is the master.
func Leads(s *client.ClusterStatus) map[string]int {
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
func Moves(s *client.ClusterStatus) []client.Move {
	b := search{leads: Leads(s), master: map[string]string{}, able: map[string][]string{}}
	for i := range s.Servers {
		if s.Servers[i].Draining || s.Servers[i].InMaintenance() { // such a server hands its volumes over by itself, and accepts none
			delete(b.leads, s.Servers[i].Server)
		}
	}
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		if _, answers := b.leads[v.Master]; answers && v.State == client.StateHealthy && v.MasterStays == "" {
			b.volumes = append(b.volumes, v.Name)
			b.master[v.Name] = v.Master
			b.able[v.Name] = b.mayLead(v)
		}
	}
	slices.Sort(b.volumes)
	before := maps.Clone(b.master)
	for b.improve() {
	}
	var moves []client.Move
	for _, v := range b.volumes {
		if b.master[v] != before[v] {
			moves = append(moves, client.Move{Volume: v, From: before[v], To: b.master[v]})
		}
	}
	return moves
}

// search is the assignment of masters during the search for moves.
type search struct {
	leads   map[string]int
	volumes []string // movable volumes, sorted
	master  map[string]string
	able    map[string][]string // by volume, the servers that could become its master
}

func (b *search) mayLead(v *client.ClusterVolume) (able []string) {
	for _, m := range v.Roster {
		if _, answers := b.leads[m.Server]; answers && m.Role == client.RoleCopy && m.InSync {
			able = append(able, m.Server)
		}
	}
	return able
}

// improve shifts one mastership to a server that leads at least two fewer volumes, and reports whether it
// could. That may take a chain of moves, because not every server has every volume.
func (b *search) improve() bool {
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
func (b *search) chain(from string) (best []client.Move) {
	least := b.leads[from] - 1
	chains := map[string][]client.Move{from: nil}
	for next := []string{from}; len(next) > 0; next = next[1:] {
		for _, v := range b.volumes {
			if b.master[v] != next[0] {
				continue
			}
			for _, to := range b.able[v] {
				if _, seen := chains[to]; seen {
					continue
				}
				chains[to] = append(slices.Clone(chains[next[0]]), client.Move{Volume: v, From: next[0], To: to})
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
type Promoter func(ctx context.Context, server, volume string, q client.PromoteRequest) (client.PromoteReport, error)

// Carry performs the move, by a dry run and then a real call of promote. If a graceful handover is impossible, for
// example because the master has gone, it changes nothing and returns an error. If the problem appears only during the
// real call, the error has CodeIncomplete. The volume's clients pause for a few milliseconds.
func Carry(ctx context.Context, m client.Move, promote Promoter) error {
	for _, dryRun := range []bool{true, false} {
		r, err := promote(ctx, m.To, m.Volume, client.PromoteRequest{DryRun: dryRun, Automatic: true})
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
			return &client.CommandError{Code: client.CodeIncomplete, Text: fmt.Sprintf("%s is on %s now, but %s", m.Volume, m.To, why)}
		}
	}
	return nil
}

func refusedMove(format string, args ...any) error {
	return &client.CommandError{Code: client.CodeRefused, Cause: client.CauseState, Text: fmt.Sprintf(format, args...)}
}

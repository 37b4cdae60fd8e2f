package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// PlacedOn is the number of servers that a volume gets if the operator names none.
const PlacedOn = 3

// Place chooses servers for a volume if the operator names none. It picks those with the most free space, and
// puts the one that leads the fewest volumes first.
func (l *Volumes) Place(ctx context.Context, e datadir.Entry, force bool) ([]record.ServerID, error) {
	type place struct {
		id record.ServerID
		Answer
	}
	servers := append(l.Server.Others(), l.ID)
	slices.SortFunc(servers, record.ServerID.Compare)
	places, errs := make([]place, len(servers)), make([]error, len(servers))
	ctx, cancel := context.WithTimeout(ctx, l.PeerTimeout)
	defer cancel()
	var all sync.WaitGroup
	for i, id := range servers {
		all.Go(func() {
			there := e
			there.Servers = []record.ServerID{id}
			places[i].id = id
			places[i].Answer, errs[i] = l.ask(ctx, id, Request{Do: partCheck, Entry: there, Force: force})
		})
	}
	all.Wait()
	var good []place
	for i, p := range places {
		if errs[i] == nil {
			good = append(good, p)
		}
	}
	if want := min(PlacedOn, len(servers)); len(good) < want {
		errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
		if want == 1 {
			return nil, errs[0]
		}
		return nil, fmt.Errorf("volume %s needs %d servers, but only %d can have it: %w", e.Name, want, len(good), errs[0]) // the other errors are usually alike
	}
	slices.SortStableFunc(good, func(a, b place) int { return cmp.Compare(b.FreeBytes>>30, a.FreeBytes>>30) })
	good = good[:min(PlacedOn, len(good))]
	slices.SortStableFunc(good, func(a, b place) int { return cmp.Compare(a.Leads, b.Leads) })
	var chosen []record.ServerID
	for _, p := range good {
		chosen = append(chosen, p.id)
	}
	return chosen, nil
}

package membership

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	core "github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Servers of 0.2.0 have no directory. They keep a list of the joins, moves and retirements in DATA/servers and send
// it to each other; a row's Change is an entry's Term. They announce their profiles to the healers, and keep those of
// their peers in DATA/fleet. This file translates, and can go when no such server is left.

// OlderPath is the endpoint to which servers of 0.2.0 post their list of datadir.Joined.
const OlderPath = "/v1/servers"

const (
	// olderEvery is the interval at which a server looks for such peers with an outdated list.
	olderEvery = time.Second
	// olderTimeout bounds sending the list to one of them.
	olderTimeout = 5 * time.Second
)

// rowOf returns an entry's row, which is zero if a server of 0.2.0 would have none.
func rowOf(e core.Server) datadir.Joined {
	if e.Term == 0 {
		return datadir.Joined{}
	}
	return datadir.Joined{ID: e.ID, Addr: e.Addr, Change: e.Term, Left: e.State == core.Retired}
}

// withRow returns the entry that results from a row, and whether the row supersedes e by the rules of 0.2.0.
func withRow(e core.Server, j datadir.Joined) (core.Server, bool) {
	own := rowOf(e)
	if j.Change < own.Change || j.Change == own.Change && (own.Left && !j.Left || own.Left == j.Left && j.Addr <= own.Addr) {
		return e, false
	}
	if j.Left != own.Left {
		e.Change, e.State = e.Change+1, core.Active
		if j.Left {
			e.State = core.Retired
		}
	}
	if j.Change == e.Term {
		e.Version++
	}
	e.ID, e.Term, e.Addr = j.ID, j.Change, j.Addr
	return e, true
}

// MergeOlder merges the list of a server of 0.2.0.
func (s *Servers) MergeOlder(list []datadir.Joined) error {
	for _, j := range list {
		if err := client.Addr(j.Addr).Check(); err != nil || j.ID.IsZero() || j.Change == 0 {
			return fmt.Errorf("server %q with the address %q is malformed", j.ID, j.Addr)
		}
	}
	for _, j := range list {
		if e, newer := withRow(s.Entry(j.ID), j); newer {
			s.put(e)
		}
	}
	return nil
}

// loadOlder merges DATA/servers. The file stays as it is, for a return to 0.2.0.
func (s *Servers) loadOlder() {
	list, err := datadir.LoadJoined(s.opt.Data, s.opt.Files)
	if err == nil {
		err = s.MergeOlder(list)
	}
	if err != nil && !s.opt.Directory.Merged() {
		s.opt.Logger.Error("the list of servers that joined by command cannot be read; waiting for a peer to send it", "err", err)
	}
}

// Remembered enters a peer's profile from DATA/fleet, unless the directory has a better one.
func (s *Servers) Remembered(id record.ServerID, p core.Profile) {
	if e := s.Entry(id); !e.ID.IsZero() && e.Version == 0 {
		p.Term, p.Addr = e.Term, e.Addr
		s.put(core.Server{ID: id, Profile: p})
	}
}

// Announced enters the profile of a linked server of 0.2.0 on its behalf.
func (s *Servers) Announced(id record.ServerID, p core.Profile) {
	e := s.Entry(id)
	p.Term, p.Version, p.Addr, p.Older = e.Term, e.Version, e.Addr, true
	if e.Version == 0 || !reflect.DeepEqual(p, e.Profile) {
		p.Version++
		s.put(core.Server{ID: id, Profile: p})
	}
}

// MayHideVolumes reports whether a server may have volumes that the directory does not know: it is not known to
// keep the directory itself.
func (s *Servers) MayHideVolumes(id record.ServerID) bool {
	e := s.Entry(id)
	return !e.Door && !e.Awaited() && (e.Older || e.Version == 0)
}

func (s *Servers) rows() (list []datadir.Joined) {
	for _, e := range s.opt.Directory.Table().Servers() {
		if j := rowOf(e); j.Addr != "" {
			list = append(list, j)
		}
	}
	return list
}

// RunOlder sends the list over each new link to a server of 0.2.0, and again after a change, until ctx ends.
func (s *Servers) RunOlder(ctx context.Context) {
	var last []datadir.Joined
	sent := map[record.ServerID]uint64{}
	for clock.Sleep(ctx, olderEvery) {
		for id, session := range s.opt.Host.Older() {
			if list := s.rows(); !slices.Equal(list, last) {
				last = list
				clear(sent)
			}
			if len(last) > 0 && sent[id] != session && s.sendOlder(ctx, id, last) == nil {
				sent[id] = session
			}
		}
	}
}

// tellOlder sends the list to the linked servers of 0.2.0 at once. RunOlder covers failures.
func (s *Servers) tellOlder(ctx context.Context) {
	var all sync.WaitGroup
	for id := range s.opt.Host.Older() {
		all.Go(func() { _ = s.sendOlder(ctx, id, s.rows()) })
	}
	all.Wait()
}

func (s *Servers) sendOlder(ctx context.Context, to record.ServerID, list []datadir.Joined) error {
	ctx, cancel := context.WithTimeout(ctx, olderTimeout)
	defer cancel()
	return s.opt.Host.SendOlder(ctx, to, list)
}

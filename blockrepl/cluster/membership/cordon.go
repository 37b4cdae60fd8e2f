package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `server cordon` and `server uncordon`. Does: changes, on a majority, the cordons that keep new copies off
// servers. Goes to: the code that places copies or moves masters, through CordonAt.

// CordonAt returns a server's cordon at the given time of the cluster's clock. It needs the time because a maintenance
// expires without any change to the server's entry.
func CordonAt(e directory.Server, now time.Time) client.Cordon {
	c := client.Cordon{Cordoned: e.Cordon.Lasting}
	if now.Before(e.Cordon.Until) {
		c.MaintenanceUntil = e.Cordon.Until
	}
	return c
}

// CordonAtStart returns the version that this server's own cordon had when the server started. If a maintenance still
// has that version, the server has restarted since the maintenance began.
func (s *Servers) CordonAtStart() uint64 { return s.cordonAtStart }

// cordoned returns the cordon that results from applying the request q to c.
func cordoned(c directory.Cordon, q *client.CordonRequest, now time.Time) directory.Cordon {
	switch {
	case q.Undo:
		// Ending the maintenance of all servers keeps lasting cordons, such as that of a distant server.
		c.Lasting = c.Lasting && q.All
		c.Until = time.Time{}
	case q.MaintenanceSeconds > 0:
		c.Until = now.Truncate(time.Second).Add(time.Duration(q.MaintenanceSeconds) * time.Second).UTC()
	default:
		c.Lasting = true
	}
	return c
}

// Cordon cordons or uncordons the servers that a validated request names; now is the cluster's time. All of them change
// in one step, so that no master moves to a server that is about to be cordoned too.
//
// check, unless it is nil, may refuse the request, judging by the cordons in the directory. It is called before the
// change, and again once a majority has the change. Of two commands that run at once on different servers, at least one
// therefore sees the other, and takes its change back.
func (s *Servers) Cordon(ctx context.Context, q client.CordonRequest, now time.Time, check func() error) (r client.CordonReport, err error) {
	if err := s.lock(ctx); err != nil {
		return r, err
	}
	defer s.unlock()
	d := s.opt.Directory
	var all []record.ServerID
	var keys []directory.Key
	for _, e := range d.Metadata().Servers() {
		all = append(all, e.ID)
		keys = append(keys, directory.ServerKey(e.ID))
	}
	if err := s.refresh(ctx, keys, q.NoMajority); err != nil {
		return r, err
	}
	selected, err := selectServers(d.Metadata().Servers(), &q)
	if err != nil {
		return r, err
	}
	if check != nil {
		if err := check(); err != nil {
			return r, err
		}
	}
	var previous []directory.Server
	derive := func(t *directory.Metadata) (next []directory.Server, _ error) {
		previous = cordonsOf(t, selected)
		r.Servers = nil
		for _, e := range previous {
			e.Cordon = cordoned(e.Cordon, &q, now)
			next = append(next, e)
			r.Servers = append(r.Servers, client.ServerCordon{Server: e.ID.String(), Cordon: CordonAt(e, now)})
		}
		return next, nil
	}
	if q.DryRun {
		if err := d.CheckMajority(); err != nil && !q.NoMajority { // half of the servers were enough to refresh
			return r, err
		}
		_, err = derive(d.Metadata())
		return r, err
	}
	defer d.Lock(ctx, lockName(selected))()
	register := dirsync.Register[directory.Server]{Directory: d, Force: q.NoMajority}
	version, err := register.ChangeAll(ctx, derive)
	if err != nil {
		return r, err
	}
	var refusal error
	if check != nil {
		if err := s.refresh(ctx, keys, q.NoMajority); err != nil {
			return r, fmt.Errorf("%w: the cordons of the other servers cannot be checked: %v", dirsync.ErrStored, err)
		}
		refusal = check()
	}
	if refusal != nil {
		undo := func(t *directory.Metadata) ([]directory.Server, error) { return takenBack(t, previous, version) }
		if _, err := register.ChangeAll(ctx, undo); err != nil {
			return r, fmt.Errorf("%w: the cordon could not be taken back (%v), although %v", dirsync.ErrStored, err, refusal)
		}
	}
	var entries []directory.Entry
	for _, e := range cordonsOf(d.Metadata(), selected) {
		entries = append(entries, e.Entry())
	}
	d.StoreAt(ctx, all, entries...) // send the change to all servers, because the next command may be typed at any of them
	return r, refusal
}

// lockName names the lock of the commands for these servers. A tool may type the same command on all hosts at once, and
// their ballots would overtake each other.
func lockName(servers []directory.Server) string {
	words := []string{"change the cordons of"}
	for _, e := range servers {
		words = append(words, e.ID.String())
	}
	return strings.Join(words, " ")
}

// cordonsOf returns the entries that t has for servers, with nothing but their cordons.
func cordonsOf(t *directory.Metadata, servers []directory.Server) (list []directory.Server) {
	for _, e := range servers {
		stored, _ := t.Server(e.ID)
		list = append(list, directory.Server{ID: e.ID, Cordon: stored.Cordon})
	}
	return list
}

// takenBack returns the cordons that undo the change with that version. It refuses to undo a later command's change.
func takenBack(t *directory.Metadata, previous []directory.Server, version uint64) ([]directory.Server, error) {
	if slices.ContainsFunc(cordonsOf(t, previous), func(e directory.Server) bool { return e.Cordon.Version != version }) {
		return nil, dirsync.ErrOvertaken
	}
	return previous, nil
}

// selectServers returns the entries that a request names.
func selectServers(entries []directory.Server, q *client.CordonRequest) (selected []directory.Server, err error) {
	for _, e := range entries {
		if e.State != directory.Retired && (q.All && !e.Door || slices.Contains(q.Servers, e.ID.String())) {
			selected = append(selected, e)
		}
	}
	for _, name := range q.Servers {
		if !slices.ContainsFunc(selected, func(e directory.Server) bool { return e.ID.String() == name }) {
			return nil, fmt.Errorf("%w: %.20q", ErrNoServer, name)
		}
	}
	return selected, nil
}

// refresh fetches what a majority knows of the keys, before a command changes them.
func (s *Servers) refresh(ctx context.Context, keys []directory.Key, force bool) error {
	if s.Entry(s.opt.ID).State == directory.Retired {
		return fault.Because(client.CauseState, fmt.Errorf("server %s is retired: type this on another server", s.opt.ID))
	}
	err := s.opt.Directory.Refresh(ctx, keys)
	if _, few := errors.AsType[*directory.NoMajorityError](err); few && force {
		return nil
	}
	return err
}

// AddCordons adds each server's cordon to the result of a poll. It reads this server's directory, which also knows the
// servers that are down.
func (s *Servers) AddCordons(servers []client.ServerStatus, now time.Time) {
	for i := range servers {
		id, _ := record.ParseServerID(servers[i].Server) // an invalid name yields the zero id, which has no entry
		servers[i].Cordon = CordonAt(s.Entry(id), now)
	}
}

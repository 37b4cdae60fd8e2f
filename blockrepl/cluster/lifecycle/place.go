package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Place sets the servers and witnesses of a new volume. Two copies get a witness if the cluster has a third
// server. A chosen server may refuse the volume; Place then marks it as unfit and chooses again. If too few
// servers run, it also chooses some that are away.
func (l *Volumes) Place(ctx context.Context, e *datadir.Entry, copies int, force bool, servers []placement.Server, rng *rand.Rand) error {
	copies, witnesses := placement.Shape(servers, copies)
	return l.place(ctx, e, placement.Request{}, copies, witnesses, force, servers, rng)
}

// PlaceNear is like Place, but keeps as many of e's servers and witnesses as it can. If e has heal_after, which allows
// the cluster to move its copies, PlaceNear also passes over those of e's servers that are fuller than others.
func (l *Volumes) PlaceNear(ctx context.Context, e *datadir.Entry, force bool, servers []placement.Server, rng *rand.Rand) error {
	servers = slices.DeleteFunc(servers, func(s placement.Server) bool { return slices.Contains(e.Async, record.MustServerID(s.ID)) })
	q := placement.Request{NearCopies: roster.Strings(e.Servers), NearWitnesses: roster.Strings(e.Witnesses), Spread: e.Placement.HealAfter > 0}
	return l.place(ctx, e, q, len(e.Servers), len(e.Witnesses), force, servers, rng)
}

func (l *Volumes) place(ctx context.Context, e *datadir.Entry, q placement.Request, copies, witnesses int, force bool, servers []placement.Server, rng *rand.Rand) error {
	q.Tags = parse.List(e.Placement.Tags)
	q.Apart = e.Placement.Apart
	if !filepath.IsAbs(e.Image) { // an image that the operator has placed lies on none of the disks
		q.SizeBytes = e.Size
	}
	var refusal error // the refusal of the server with the lowest id; the others are usually alike
	var refuser string
	for { // each round rules out at least one server
		names, err := placement.Initial(servers, q, copies, witnesses, rng)
		if err != nil && q.SizeBytes != 0 {
			q.SizeBytes = 0 // retry without the size: if an overcommit limit is the obstacle, that server's own refusal explains it best
			continue
		}
		var ids []record.ServerID
		for _, name := range names {
			ids = append(ids, record.MustServerID(name))
		}
		n := min(copies, len(ids)) // ask the servers even if they are too few, so that the error counts only those that agree
		e.Servers = ids[:n:n]
		e.Witnesses = ids[n:]
		errs := l.checkEach(ctx, *e, force, func(i int) bool { return placement.Find(servers, names[i]).Away })
		switch {
		case cmp.Or(errs...) != nil:
		case err == nil:
			return nil
		case refusal != nil && len(servers) == 1:
			return refusal
		default:
			err = fmt.Errorf("volume %s needs %d servers, but %s can have it: %w", e.Name, copies+witnesses, only(running(servers, names)), cmp.Or(refusal, err))
			if refusal == nil && slices.ContainsFunc(servers, func(s placement.Server) bool { return s.Away }) {
				return fault.Because(client.CauseUnavailable, err)
			}
			if refusal == nil {
				return fault.Because(client.CauseState, err)
			}
			return err
		}
		for i, err := range errs {
			if s := placement.Find(servers, names[i]); err != nil && ids[i] != l.ID && !l.answers(ids[i]) {
				s.Unfit = "no link"
				s.Away = true
			} else if err != nil && i < copies && witnesses > 0 && !s.NoCopy {
				s.NoCopy = true // it may only lack space, and still serve as the witness
			} else if err != nil {
				s.Unfit = "refused"
			}
			if err != nil && (refusal == nil || names[i] < refuser) {
				refusal = err
				refuser = names[i]
			}
		}
	}
}

func only(n int) string {
	if n == 0 {
		return "none"
	}
	return fmt.Sprint("only ", n)
}

// running counts the chosen servers that are not away.
func running(servers []placement.Server, chosen []string) int {
	return len(slices.DeleteFunc(slices.Clone(chosen), func(id string) bool { return placement.Find(servers, id).Away }))
}

// checkEach asks each server of e whether it could add the volume, unless it is away.
func (l *Volumes) checkEach(ctx context.Context, e datadir.Entry, force bool, away func(i int) bool) []error {
	ctx, cancel := context.WithTimeout(ctx, 2*l.PeerTimeout)
	defer cancel()
	ids := slices.Concat(e.Servers, e.Witnesses)
	asked := slices.DeleteFunc(slices.Clone(ids), func(id record.ServerID) bool { return away(slices.Index(ids, id)) })
	e.Placement = roster.Placement{} // placement has already matched the tags
	errs := make([]error, len(ids))
	template := datadir.Template{Source: e.Template.Source, Settings: e.Template.Settings, DataBytes: e.Template.DataBytes}
	for _, r := range checkPart.All(ctx, l.Relay, asked, createRequest{subject: subject{e}, Force: force, Template: template}) {
		errs[slices.Index(ids, r.From)] = r.Err
	}
	return errs
}

// setMembers replaces the servers in e by those of r, the master first. The servers that a volume was created on
// may have left the cluster long ago.
func setMembers(e *datadir.Entry, r *roster.Roster) {
	if r.IsZero() {
		return
	}
	e.Servers = []record.ServerID{r.Master()}
	e.Witnesses = nil
	e.Async = nil
	for _, m := range r.Members {
		if !slices.Contains(e.Servers, m.ID) {
			addServer(e, m.ID, m.Role)
		}
	}
}

// DiscardFormerCopy deletes a copy that Evict has kept, before its retention ends, unless the volume may need it.
func (l *Volumes) DiscardFormerCopy(ctx context.Context, id record.VolumeID) error {
	e, ok := l.Entry(id)
	if !ok || !e.IsFormerCopy() {
		return fmt.Errorf("%w: server %s has no former copy of volume %s", ErrNotFound, l.ID, id)
	}
	if err := l.mayDiscard(ctx, &e, true); err != nil {
		return fmt.Errorf("%w: server %s keeps its former copy %s, since %w", ErrInUse, l.ID, e.Aside(e.Name), err)
	}
	return l.discardHere(ctx, &e)
}

// mayDiscard returns an error if e is a former copy with an image that its volume may need.
func (l *Volumes) mayDiscard(ctx context.Context, e *datadir.Entry, early bool) error {
	if !e.IsFormerCopy() || e.Left <= nothingKept || l.KeptImage(e) == "" {
		return nil
	}
	return l.Server.MayDiscard(ctx, e.UUID, early)
}

// KeepsNothing reports whether a removed volume never had data, so that nothing is kept for a restore. Its image may
// still be at its original path.
func KeepsNothing(e *datadir.Entry) bool { return e.Left == nothingKept }

// IsDue reports whether the next expiry would delete a removed volume or a former copy.
func IsDue(e *datadir.Entry) bool { return e.Left <= expiryEvery }

// Evict removes this server's copy of a volume in which another server has replaced it. The copy is kept for
// RemovedKept, and the volume itself is unaffected.
func (l *Volumes) Evict(ctx context.Context, v Volume) error {
	name := v.Name()
	done, err := l.lockNames(ctx, name)
	if err != nil {
		return err
	}
	defer done()
	if l.Server.Volume(name) != v || v.Name() != name {
		return fmt.Errorf("volume %s has just changed", name)
	}
	e, ok := l.Entry(v.ID())
	if !ok {
		e = v.Entry()
	}
	e.Members = nil
	return l.removeHere(v, &e)
}

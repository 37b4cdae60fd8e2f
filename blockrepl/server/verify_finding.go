package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: differences that a verify found, here or on a peer. Does: persists each on the server whose image
// it concerns, in the journal's metadata. Goes to: the status; and handovers, moves, clones, bookmarks and the
// archive, which avoid that server.

// finding is the result of the last verification.
type finding struct{ resync.Findings }

// load restores the saved finding. A damaged one is not fatal: every start logs it until a verify or resync
// has covered the whole image.
func (f *finding) load(l *journal.Log, logr *slog.Logger) error {
	var kept client.VerifyFinding
	ok, err := datadir.LoadFinding(l, &kept)
	switch {
	case errors.Is(err, datadir.ErrState):
		f.Restore(nil, true)
		logr.Warn("what verify found in this server's image is not known any more; run `blockrepl verify` again", "err", err)
		return nil
	case ok && err == nil:
		f.Restore(&kept, false)
	}
	return err
}

// keepFinding saves a finding. If that fails, it is remembered only until the next restart.
func (v *Volume) keepFinding(x *client.VerifyFinding) (wait func()) {
	v.in.post(replica.Compared{Differs: x.Suspect()})
	p, err := v.log.Load().Write(journal.Batch{Meta: []journal.MetaOp{datadir.FindingOp(x)}, Urgent: true})
	return func() {
		if err == nil {
			err = p.Wait()
		}
		if err != nil {
			v.logr.Warn("what verify found is not kept over a restart", "err", err)
		}
	}
}

// findingOf returns the differences that a verification has left, or nil.
func (v *Volume) findingOf(r *resync.Verification, d *resync.Difference) *client.VerifyFinding {
	if d.Left.Bytes == 0 {
		return nil
	}
	silent := slices.DeleteFunc(slices.Clone(d.Absent), func(id record.ServerID) bool { return v.linkTo(id) == nil })
	return &client.VerifyFinding{Source: r.Source.Peer().String(), Number: uint64(v.applier.Applied()), Time: v.s.opt.Wall().UTC(),
		DifferentBytes: d.Left.Bytes, Different: extentsOf(&d.Left),
		DamagedBytes: d.Damaged.Bytes, Damaged: extentsOf(&d.Damaged), SourceDamagedBytes: d.SourceDamaged.Bytes, UndecidedBytes: d.Undecided,
		Voters: idNames(r.Voters), Absent: idNames(d.Absent), Silent: idNames(silent)}
}

// sourceFinding returns the finding left as the source must store it, or nil if the source's image is not in doubt.
func sourceFinding(self record.ServerID, left *client.VerifyFinding, d *resync.Difference) *client.VerifyFinding {
	if d.SourceSuspect.Bytes == 0 {
		return nil
	}
	x := *left
	x.Source, x.DifferentBytes, x.Different = self.String(), d.SourceSuspect.Bytes, extentsOf(&d.SourceSuspect)
	x.DamagedBytes, x.Damaged, x.SourceDamagedBytes = d.SourceDamaged.Bytes, extentsOf(&d.SourceDamaged), 0
	return &x
}

// outvotedIn returns the extents in which the standing findings call each of the copies damaged.
func outvotedIn(standing map[record.ServerID]*client.VerifyFinding, copies []record.ServerID) map[record.ServerID][]client.DifferentExtent {
	where := map[record.ServerID][]client.DifferentExtent{}
	for id, x := range standing {
		where[id] = append(where[id], x.Damaged...)
		if i := slices.Index(idNames(copies), x.Source); i >= 0 && !x.Suspect() { // the source has not stored its damage
			where[copies[i]] = append(where[copies[i]], x.Different...)
		}
	}
	return where
}

func extentsOf(b *resync.Blocks) []client.DifferentExtent {
	list := []client.DifferentExtent{}
	for _, x := range b.Extents {
		list = append(list, client.DifferentExtent{Offset: x.Lo, Length: x.Len()})
	}
	return list
}

func idNames(ids []record.ServerID) (list []string) {
	for _, id := range ids {
		list = append(list, id.String())
	}
	return list
}

// Verdict is the body of POST /v1/volumes/{name}/verdict, which a server sends to the source of its verify.
type Verdict struct {
	By     record.ServerID       `json:"by"`
	Damage *client.VerifyFinding `json:"damage,omitempty"` // in the receiver's image; nil: the sender does not doubt it
}

// sendVerdict sends the source its part of a verification's result.
func (v *Volume) sendVerdict(ctx context.Context, to record.ServerID, damage *client.VerifyFinding) error {
	q := Verdict{By: v.s.opt.ID, Damage: damage}
	ctx, cancel := context.WithTimeout(ctx, findingsWait)
	defer cancel()
	_, err := relay.Post[struct{}](ctx, v.s.Relay, to, relay.VolumePath(v.Name(), v.UUID(), "verdict"), q)
	return err
}

// copiedFrom clears the finding after a resync from master. A tie with that server ends on both sides.
func (v *Volume) copiedFrom(master record.ServerID) {
	x := v.finding.Now()
	v.finding.Copied()
	if x != nil && x.UndecidedBytes > 0 && x.Source == master.String() {
		_ = v.sendVerdict(context.Background(), master, nil) // otherwise its own verify clears it
	}
}

// TakeVerdict stores the result of a peer's verify against this server's image.
func (v *Volume) TakeVerdict(q *Verdict) error {
	switch {
	case v.img == nil:
		return fmt.Errorf("%w: server %s has no copy of volume %s", ErrNotFound, v.s.opt.ID, v.Name())
	case q.Damage == nil:
		v.finding.Agrees(q.By.String())
	case len(q.Damage.Different) == 0 || q.Damage.DamagedBytes <= 0 && q.Damage.UndecidedBytes <= 0:
		return fmt.Errorf("%w: the verdict names no damage", ErrBadRequest)
	default:
		v.finding.Blamed(q.Damage)
		v.noteDifference(q.By, q.Damage.DifferentBytes, q.Damage.Different[0].Offset, false)
	}
	return nil
}

// Findings returns the findings that stand on the volume's copies. Copies that cannot be reached are left out. If
// a reachable one does not answer, Findings returns an error along with the findings of the rest.
func (v *Volume) Findings(ctx context.Context, r *roster.Roster) (map[record.ServerID]*client.VerifyFinding, error) {
	ctx, cancel := context.WithTimeout(ctx, findingsWait)
	defer cancel()
	ids := copiesOf(r)
	list, errs := make([]*client.VerifyFinding, len(ids)), make([]error, len(ids))
	var all sync.WaitGroup
	for i, id := range ids {
		if id == v.s.opt.ID {
			list[i] = v.finding.Now()
		} else if v.s.Passes(id) {
			all.Go(func() { list[i], errs[i] = v.findingAt(ctx, id) })
		}
	}
	all.Wait()
	found := map[record.ServerID]*client.VerifyFinding{}
	for i, x := range list {
		if x != nil {
			found[ids[i]] = x
		}
	}
	return found, cmp.Or(errs...)
}

// findingAt reads a peer's finding from its status, which every release serves.
func (v *Volume) findingAt(ctx context.Context, id record.ServerID) (*client.VerifyFinding, error) {
	st, err := relay.Get[client.Status](ctx, v.s.Relay, id, "/v1/status?volume="+url.QueryEscape(v.Name()))
	if err != nil {
		return nil, fmt.Errorf("ask server %s for its verify result: %w", id, err)
	}
	if there := st.Volume(v.Name()); there != nil {
		return there.Verify, nil
	}
	return nil, nil
}

package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a follower's round, or an activation. Does: brings the standby's content to a state of the source, by
// replaying records or by copying the differences to a base (full backup). Goes to: the standby's log.
//
// Every write lies between two marks (control records). The first begins or renews a dirty interval, and the second
// stores the new position. Each mark replaces exactly the state that this session has read, and the master admits the
// second only while this session is the writer. So a session on a deposed master can neither write nor declare the
// content consistent.

// newest is the target record number that means: replay to the end of the archive.
const newest = record.Seq(math.MaxUint64)

// backlogSegments is the number of log segments above which a replay appears in the status as work with a progress.
const backlogSegments = 32

// session reads one source from the archive and writes to its standby, for one round or one attempt of an activation.
// After an error from the volume, the session must not be used again.
type session struct {
	*Service
	f      *follower
	v      *volume.Volume
	a      *archive.Archive
	source *inventory.Entry
	state  *writers.Standby // the standby's state as last committed

	watch  *watch
	news   archive.News // what the heartbeats say about the source; a round gets it before it reads source
	cached bool         // the field source was reused from an earlier round, not read from the archive
	read   lastRead     // the source's entry, to be cached for the next round
	opened time.Time
	began  writers.Moment // the source's state that the standby held when the session was opened

	conn    *volume.Conn // the writer's connection to the standby; nil until the first change
	content *populate.Content
	space   *overcommit.Fill // nil until the first check of the free space
	patcher restore.Patcher
	pin     *archive.Pin // nil unless the session copies a base or replays a backlog
	copies  int          // how many copies of a base this session has begun
}

// newSession returns a session for the standby v, without reading the source's entry yet. The caller holds f.lock.
func (s *Service) newSession(v *volume.Volume, f *follower) (*session, error) {
	x := &session{Service: s, f: f, v: v, state: v.Standby(), opened: time.Now()}
	policy, err := s.policyOf(x.state)
	if err != nil {
		return nil, err
	}
	p, err := s.open(policy)
	if err != nil {
		return nil, err
	}
	x.a = p.of(x.state.Source.Volume)
	x.watch = p.watch
	x.began = x.state.Has
	return x, nil
}

func (x *session) readSource(ctx context.Context) (err error) {
	x.source, err = inventory.ReadEntry(ctx, x.a)
	if errors.Is(err, objstore.ErrMissing) {
		return fmt.Errorf("%s no longer has the source, %.8s", x.a.Store, x.state.Source.Volume)
	}
	return err
}

// openSession returns a session with everything that the archive says about v's source now, bypassing the cache. The
// caller holds f.lock unless it only reads, and closes the session.
func (s *Service) openSession(ctx context.Context, v *volume.Volume, f *follower) (*session, error) {
	f.takeRead() // drop the cached entry, because this session may leave work for the next round
	x, err := s.newSession(v, f)
	if err == nil {
		err = x.readSource(ctx)
	}
	if err != nil {
		return nil, err
	}
	_ = x.watch.beats.Poll(ctx, x.a.Store, x.a.Key, 0) // a failed poll only makes the source look silent for longer
	x.news = x.watch.beats.Of(x.a.Volume)
	f.listen(x)
	return x, nil
}

func (x *session) close() {
	x.pin.Release()
	if x.conn != nil {
		_ = x.content.Flush() // a write error has already ended the round
		_ = x.conn.Close()
	}
	if x.space != nil {
		x.space.Release(context.Background())
	}
}

// resizableContent adds Size and Resize to a populate.Content, so that an restore.Patcher can grow the standby.
type resizableContent struct {
	*populate.Content
	v    *volume.Volume
	grow func(size int64) error
}

func (g resizableContent) Size() int64 { return g.v.State().Size }

func (g resizableContent) Resize(size int64) error {
	if size <= g.Size() {
		return nil
	}
	return g.grow(size)
}

// attach connects this session as the standby's only writer, which stops earlier sessions from writing.
func (x *session) attach(ctx context.Context) (err error) {
	if x.conn != nil {
		return nil
	}
	if x.conn, err = x.v.AttachSelf(ctx, writers.FollowerIdentity, 0, newest); err != nil {
		return fmt.Errorf("attach the follower: %w", err)
	}
	x.content = populate.NewContent(ctx, x.conn)
	x.patcher.ChangesSince = x.changesSince
	x.patcher.To = resizableContent{x.content, x.v, func(size int64) error {
		if _, err := x.resize(ctx, x.v, client.ResizeRequest{SizeBytes: size, NoMajority: true, IgnoreSpace: true}); err != nil {
			return fmt.Errorf("grow to %d bytes: %w", size, err)
		}
		_, err := x.conn.SizeNow(ctx) // waits until the resize is applied
		return err
	}}
	return nil
}

// commit flushes all writes so far, and then commits the standby's state as modified by change, together with the
// snapshot operation b.
func (x *session) commit(ctx context.Context, b writers.Command, change func(*writers.Standby)) error {
	if err := x.attach(ctx); err != nil {
		return err
	}
	if err := x.content.Flush(); err != nil {
		return err
	}
	next := *x.state
	change(&next)
	stored, err := x.v.CommitStandby(ctx, next, b, nil)
	if err == nil {
		x.state = stored
	}
	return err
}

// storeDirtyInterval commits that the standby's content now lies within known, and may be inconsistent. If the content
// was consistent, it also takes the snapshot that an activation would roll back to. It must precede each run of writes.
func (x *session) storeDirtyInterval(ctx context.Context, known writers.DirtyInterval) error {
	b := writers.NoCommand
	begins := x.state.DirtyInterval == nil && x.state.Has != writers.Moment{}
	if begins {
		b = writers.Snapshot{Name: writers.ConsistentSnapshot, Hold: true}.Mark()
	}
	if err := x.commit(ctx, b, func(s *writers.Standby) { s.DirtyInterval = &known }); err != nil || !begins {
		return err
	}
	if slices.ContainsFunc(x.v.PointInTime().Snapshots(), func(b snapshot.Snapshot) bool { return b.Seq == x.state.Seq }) {
		return nil
	}
	err := finding.Errorf("the snapshot %s, which must keep the last consistent state, cannot be taken; remove one from `%v`", b.Name, finding.Run("snapshot list", x.v.Name()))
	return errors.Join(err, x.commit(ctx, writers.NoCommand, func(s *writers.Standby) { s.DirtyInterval = nil }))
}

// settle stores the position that the writes have reached. If that position is consistent, it ends the dirty interval
// and removes the snapshot of the previous consistent state.
func (x *session) settle(ctx context.Context, reached writers.DirtyInterval) error {
	if !isConsistent(x.state, reached) {
		return x.storeDirtyInterval(ctx, reached)
	}
	b := writers.NoCommand
	if x.state.DirtyInterval != nil {
		b = writers.Snapshot{Name: writers.ConsistentSnapshot, Remove: true}.Mark()
	}
	return x.commit(ctx, b, func(s *writers.Standby) {
		s.Proof = proofAfterMove(s, reached.From)
		s.Has = reached.From
		s.DirtyInterval = nil
	})
}

// noteSource copies three facts about the source into the standby's state: its generation, its removal, and a new name.
// The generation must be stored before any content of that generation. The name is stored because the archive may be
// lost before the acting server has seen the rename. It checks the standby's position first.
func (x *session) noteSource(ctx context.Context) error {
	if err := x.checkPosition(ctx); err != nil {
		return err
	}
	next := *x.state
	d := x.source
	if o := d.Continues; o != nil && o.Successor && o.Generation >= next.Generation {
		next.Generation = o.Generation
		next.Source.Since = o.Since
	}
	if d.Described {
		next.Source.Removed = !d.Removed.IsZero()
	}
	next.Source.Renamed = ""
	if d.Name != next.Source.Name && d.Name != x.v.Name() {
		next.Source.Renamed = d.Name
	}
	next.Rebuilt = rebuiltAfter(x.state, d.Manifest)
	was := x.state
	if next.Rebuilt == was.Rebuilt && next.Generation == was.Generation && next.Source.Since == was.Source.Since && next.Source.Removed == was.Source.Removed && next.Source.Renamed == was.Source.Renamed {
		return nil
	}
	return x.commit(ctx, writers.NoCommand, func(s *writers.Standby) { *s = next })
}

// tail returns the archived records whose replay brings the standby to an exact state of the source, or nil if there
// are no such records.
func (x *session) tail(ctx context.Context) (*restore.Tail, error) {
	if !canReplay(x.state, x.source.Manifest) {
		return nil, nil
	}
	known := dirtyIntervalOf(x.state)
	var news archive.News // with empty news, TailUpTo lists the log segments in the store
	if x.cached {
		news = x.news
	}
	t, err := restore.TailUpTo(ctx, x.a, x.source.Manifest, archive.TimedPos{Pos: known.From.Pos(), Time: known.From.Time}, news)
	if err != nil || t.End.Seq < known.Upto.Seq {
		return nil, err
	}
	x.f.hear(x.state, t.End.Seq, timeOf(t.End.Time))
	return t, nil
}

// catchUp brings the standby to the end of the archive, as that is now.
func (x *session) catchUp(ctx context.Context) error {
	if x.source.OnlyShares() {
		return x.followShared(ctx)
	}
	if x.source.Unwritten && !x.state.Has.Void && x.state.Has.Volume == x.state.Source.Volume && x.state.DirtyInterval == nil && x.source.Size <= x.v.State().Size {
		return nil
	}
	t, err := x.tail(ctx)
	if err != nil {
		return err
	}
	if dirtyIntervalOf(x.state).Upto.Seq < x.state.Source.Since {
		t = nil // do not replay, because the source wrote the records up to Since while it was a standby itself
	}
	stuck := errGap
	if t != nil && !t.HasShortcut(ctx, newest) {
		stuck = x.replayAll(ctx, t)
		if !errors.Is(stuck, errGap) && !archive.IsDamage(stuck) {
			return stuck
		}
	}
	plan, err := restore.PlanNewest(ctx, x.a)
	switch {
	case err == nil && x.gains(plan, t != nil):
		if err = x.patch(ctx, plan); err != nil || plan.Base.From.Sum == 0 {
			return err
		}
		if t, err = x.tail(ctx); err != nil || t == nil {
			return cmp.Or(err, errGap)
		}
		return x.replayAll(ctx, t)
	case t != nil && t.HasShortcut(ctx, newest):
		return x.replayAll(ctx, t)
	case errors.Is(err, restore.ErrNoPoint) && t == nil:
		return errors.New("the archive has no base of the source yet (no full backup)")
	case archive.IsDamage(err), errors.Is(err, restore.ErrNoPoint):
		return stuck // the error of PlanNewest would advise a restore, which does not apply here
	}
	return cmp.Or(err, stuck)
}

// gains reports whether copying the plan's base would advance the standby. replays says that records after the
// standby's position exist; the base must then lie beyond that position.
func (x *session) gains(plan *restore.Plan, replays bool) bool {
	end := writers.Moment{Volume: x.state.Source.Volume, Seq: plan.End.Seq, Epoch: plan.Manifest.EpochAt(plan.End.Seq)}
	at := plan.Base.At.Seq
	return at >= x.state.Source.Since && !isBehind(x.state, end) && (!replays || at > dirtyIntervalOf(x.state).Upto.Seq)
}

// patch makes the standby's content equal to the base (full backup) of a plan, and stores the new position.
func (x *session) patch(ctx context.Context, plan *restore.Plan) error {
	reached, err := x.copyBase(ctx, plan)
	if err != nil {
		return err
	}
	return x.settle(ctx, reached)
}

// copyBase makes the standby's content equal to the base of a plan. It returns the position reached, which the caller
// must store with settle.
func (x *session) copyBase(ctx context.Context, plan *restore.Plan) (reached writers.DirtyInterval, err error) {
	work := x.v.BeginWork("standby copy", plan.Base.Size)
	defer work.End()
	if err := clock.Take(ctx, x.patches); err != nil {
		return reached, err
	}
	defer func() { <-x.patches }()
	if err := x.checkRoomForBase(ctx, plan); err != nil {
		return reached, err
	}
	if err := x.pinPlan(ctx, plan); err != nil {
		return reached, err
	}
	fill, err := plan.FillAtBase(ctx)
	if err != nil {
		return reached, err
	}
	known := record.Seq(0) // the source's record number that the standby is at, if the base descends from that state; otherwise 0
	if has := x.state.Has; x.state.DirtyInterval == nil && has.Volume == x.state.Source.Volume && !has.Void && !x.mayLackRepairs() {
		if continues, err := plan.Continues(ctx, x.source.Manifest, archive.PositionOf(has)); err != nil {
			return reached, err
		} else if continues {
			known = has.Seq
		}
	}
	if err := x.storeDirtyInterval(ctx, writers.DirtyInterval{}); err != nil {
		return reached, err
	}
	x.copies++
	x.f.forgetProof()
	reached = dirtyIntervalOfBase(x.state, plan.Base)
	reached.SetFilling(fill)
	return reached, x.patcher.Patch(ctx, plan, known, work.Reach)
}

// replayAll replays all records of t. It returns nil only if the standby is then consistent and at the end of the
// archive.
func (x *session) replayAll(ctx context.Context, t *restore.Tail) error {
	err := x.replay(ctx, t, newest)
	switch known := dirtyIntervalOf(x.state); {
	case err != nil:
		return err
	case known.Filling().IsOpen() && !t.Blocked:
		return errRollsBack
	case t.Blocked, x.state.DirtyInterval != nil:
		return errGap
	}
	return nil
}

// replay applies the archived records of t to the standby, up to the record number upto.
func (x *session) replay(ctx context.Context, t *restore.Tail, upto record.Seq) error {
	// The position was reached earlier, but counts as consistent only with the source's new description.
	if known := dirtyIntervalOf(x.state); x.state.DirtyInterval != nil && isConsistent(x.state, known) {
		if err := x.settle(ctx, known); err != nil {
			return err
		}
	}
	segments := t.Segments()
	progress := func(int64) {}
	if segments > backlogSegments {
		x.pinBacklog(ctx)
		work := x.v.BeginWork("standby replay", int64(segments)*archive.SegmentBytes)
		defer work.End()
		progress = work.Reach
	}
	for t.Segments() > 0 && dirtyIntervalOf(x.state).From.Seq < upto {
		if err := x.replayNext(ctx, t, upto); err != nil {
			return err
		}
		progress(int64(segments-t.Segments()) * archive.SegmentBytes)
	}
	return nil
}

// replayNext applies the records of the next few log segments of t, up to the record number upto.
func (x *session) replayNext(ctx context.Context, t *restore.Tail, upto record.Seq) error {
	if err := clock.Take(ctx, x.replays); err != nil {
		return err
	}
	defer func() { <-x.replays }()
	recs, unread := t.Next(ctx)
	recs = slices.DeleteFunc(recs, func(r *record.Record) bool { return r.Seq > upto })
	for len(recs) > 0 {
		b, err := nextBatch(x.state, recs)
		if errors.Is(err, errOtherHistory) {
			return cmp.Or(x.storeDirtyInterval(ctx, writers.DirtyInterval{}), err)
		}
		if err == nil {
			err = x.apply(ctx, &b)
		}
		if err != nil {
			return err
		}
		recs = recs[len(b.recs):]
	}
	return unread
}

// apply writes a batch of the source's records to the standby, takes the snapshot that ends the batch, if any, and
// stores the new position.
func (x *session) apply(ctx context.Context, b *batch) error {
	if b.changes {
		if err := x.checkRoomForRecords(ctx, b.recs); err != nil {
			return err
		}
		if err := x.storeDirtyInterval(ctx, b.during); err != nil {
			return err
		}
		for _, r := range b.recs {
			if err := x.patcher.Replay(r); err != nil {
				return fmt.Errorf("record %d: %w", r.Seq, err)
			}
		}
	}
	if b.snapshot != nil { // take the snapshot before the position is stored, so that a crash cannot skip it
		if err := x.take(ctx, *b.snapshot); err != nil {
			return err
		}
	}
	return x.settle(ctx, b.after)
}

package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a sender whose journal contradicts the archive. Does: stores the sender's own branch beside the other
// one, and abandons the other one once it is plainly dead. Goes to: the store. The rules are F1 to F4 in the README of
// package backup.

// quietFor is how long another branch must not have grown before it counts as dead.
const quietFor = 10 * time.Minute

// ErrNoMaster means that the archive has another branch, and that no master vouches for this server's.
var ErrNoMaster = errors.New("the archive follows another branch of this volume, and this server has no working master that vouches for its own")

// quiet remembers since when the other branches have had the same ends.
type quiet struct {
	ends  []TimedPos
	since time.Time
}

// hasLasted reports whether all calls of the last quietFor had these ends.
func (q *quiet) hasLasted(ends ...TimedPos) bool {
	if !slices.Equal(q.ends, ends) {
		*q = quiet{ends, time.Now()}
	}
	return time.Since(q.since) >= quietFor
}

// OpenFork returns the fork that this sender has met and not settled, or nil. It is safe for concurrent use.
func (u *Uploader) OpenFork() *Fork { return u.open.Load() }

// SuspectFork makes the next Send search all log segments for another branch. It is safe for concurrent use.
func (u *Uploader) SuspectFork() { u.suspects.Store(true) }

// SuspectsFork reports whether Send has a fork to examine, even if the archive has all records.
func (u *Uploader) SuspectsFork() bool { return u.suspects.Load() || u.OpenFork() != nil }

// has reports whether the journal still has the record at a position.
func (u *Uploader) has(at record.Pos) bool {
	own, err := u.Journal.TimedPos(at.Seq)
	return err == nil && own.Pos == at
}

// disowns reports whether this server never had the record at a position: its journal has another one, or ends earlier.
func (u *Uploader) disowns(at record.Pos) bool {
	own, err := u.Journal.TimedPos(at.Seq)
	return err == nil && own.Pos != at || err != nil && at.Seq > u.Journal.Committed()
}

// isForeign reports whether h ends with a record that is not in this server's history.
func (u *Uploader) isForeign(h *Manifest) bool {
	_, diverged := u.diverged(h)
	return diverged || u.disowns(h.End().Pos)
}

// ForgottenEnd returns the end of the archive as of the last Refresh, and reports whether the volume has forgotten that
// record. That is so if the archive is ahead of the journal, and its last master is in sync. Any other master may be a
// successor.
func (u *Uploader) ForgottenEnd(isInSync func(record.ServerID) bool) (record.Pos, bool) {
	h := u.manifest
	if len(h.Timelines) == 0 || len(h.Epochs) == 0 || h.End().Seq <= u.Journal.Committed() {
		return record.Pos{}, false
	}
	return h.End().Pos, isInSync(h.Epochs[len(h.Epochs)-1].Epoch.Server)
}

// findSplit is like diverged, but also compares checksums. A server that was put back in time together with its memory
// begins no new epoch, so only the checksums show where it has left the archived history.
func (u *Uploader) findSplit(ctx context.Context, h *Manifest) (common record.Seq, diverged bool, err error) {
	common, diverged = u.diverged(h)
	if !u.isForeign(h) {
		return common, false, nil
	}
	upto := min(common, u.Journal.Committed())
	shared, err := u.lastShared(ctx, h, upto)
	if shared < upto {
		if err == nil {
			u.split.Store(&split{common: shared, end: h.End().Pos, epoch: u.newestEpoch()})
		}
		return shared, true, err
	}
	return common, diverged, err
}

// split is a result of findSplit that the epochs do not show. The uploader remembers it, because the journal may be
// trimmed during quietFor. The other branch would then pass for the volume's own, with a gap after it.
type split struct {
	common record.Seq // the last number that the two branches share
	end    record.Pos // of the other branch
	epoch  Epoch      // the journal's newest epoch at that time
}

// knownSplit returns the remembered split, or nil. Another epoch voids it, because this server may have lost a split brain.
func (u *Uploader) knownSplit() *split {
	if s := u.split.Load(); s != nil && s.epoch == u.newestEpoch() {
		return s
	}
	return nil
}

func (u *Uploader) newestEpoch() Epoch {
	if list := u.Journal.Epochs(); len(list) > 0 {
		return list[len(list)-1]
	}
	return Epoch{}
}

// hasLaterEpoch reports whether the journal's newest epoch is later than all epochs of h.
func (u *Uploader) hasLaterEpoch(h *Manifest) bool {
	n := len(h.Epochs)
	return n == 0 || h.Epochs[n-1].Epoch.Less(u.newestEpoch().Epoch)
}

// Disowned is the archived records (After, Last], which the checksums have shown to lie on another branch.
type Disowned struct {
	After record.Seq `json:"after"`
	Last  record.Seq `json:"last"`
}

// Has reports whether the archived record seq is among them.
func (d Disowned) Has(seq record.Seq) bool { return d.After < seq && seq <= d.Last }

// Disowned returns zero unless this sender has found such records. It is safe for concurrent use.
func (u *Uploader) Disowned() Disowned {
	if s := u.knownSplit(); s != nil {
		return Disowned{s.common, s.end.Seq}
	}
	return Disowned{}
}

// lastShared returns the highest number, at most upto, up to which the journal contradicts no record of h.
func (u *Uploader) lastShared(ctx context.Context, h *Manifest, upto record.Seq) (record.Seq, error) {
	segments, err := u.Archive.Segments(ctx, 0)
	if err != nil {
		return 0, err
	}
	differs := func(at record.Pos) bool {
		if at.Seq == 0 || at.Seq > upto || !u.disowns(at) {
			return false
		}
		upto = at.Seq - 1
		return true
	}
	chains := NewChains(segments)
	for _, l := range slices.Backward(h.Timelines) {
		differs(l.To.Pos)
		for _, p := range slices.Backward(chains.To(l.To.Pos, l.From.Seq)) {
			if differs(p.From) || p.From.Seq > upto {
				continue
			}
			recs, err := u.Archive.Records(ctx, p)
			if IsDamage(ColdAsLost(err)) {
				return upto, nil
			}
			sort.Search(len(recs), func(i int) bool { return recs[i].Seq > upto || differs(recs[i].Pos()) })
			return upto, err
		}
		differs(l.From.Pos)
	}
	return upto, nil
}

// leaveBranch deals with a manifest h that follows another branch after record common. It returns nil if it has
// abandoned that branch in h: at once if its epoch is older than the journal's, and otherwise when it has stopped
// growing. Until then it stores this server's branch beside it, and returns the Fork.
func (u *Uploader) leaveBranch(ctx context.Context, h *Manifest, common record.Seq) error {
	if u.Masterless || common >= u.Journal.Committed() { // a deposed master commits nothing after the last common record
		return ErrNoMaster
	}
	if u.hasLaterEpoch(h) || u.quiet.hasLasted(h.End()) {
		return u.goBack(ctx, h, common)
	}
	fork := &Fork{Volume: u.Archive.Volume, Ends: []TimedPos{h.End()}}
	end, err := u.sendBranch(ctx, h, common)
	if end.Seq > common {
		fork.Ends = append(fork.Ends, end)
		u.open.Store(fork)
		h.Forked = true
		err = errors.Join(err, u.noteBranch(ctx, h))
	}
	if err != nil {
		return fmt.Errorf("the archive follows another branch of this volume; store this server's branch beside it: %w", err)
	}
	return fork
}

// sendBranch stores the committed records after common, and returns the last one that the archive has.
func (u *Uploader) sendBranch(ctx context.Context, h *Manifest, common record.Seq) (TimedPos, error) {
	segments, err := u.Archive.Segments(ctx, common)
	if err != nil {
		return TimedPos{}, err
	}
	for _, p := range slices.Backward(segments) {
		if u.has(p.To) {
			return u.putRange(ctx, TimedPos{p.To, p.Time}, u.Journal.Committed())
		}
	}
	trunk := h.clone()
	if err := u.Archive.cut(ctx, trunk, common); err != nil {
		return TimedPos{}, err
	}
	if len(trunk.Timelines) == 0 { // no base could restore the branch
		return TimedPos{}, ErrTrimmed
	}
	return u.putRange(ctx, trunk.End(), u.Journal.Committed())
}

// noteBranch stores h, the manifest of the other branch, if it does not show yet that this server's branch lives.
func (u *Uploader) noteBranch(ctx context.Context, h *Manifest) error {
	if u.stored == nil || u.stored.Forked && slices.Equal(u.stored.Abandonments, h.Abandonments) {
		return nil
	}
	h.Written = nextWritten(h.Written, h.Written)
	return u.store(ctx, h)
}

// goBack cuts the records after common out of h, and lists them as abandoned.
func (u *Uploader) goBack(ctx context.Context, h *Manifest, common record.Seq) error {
	for _, l := range h.Timelines {
		if l.To.Seq > common && !u.has(l.To.Pos) {
			h.Abandonments = h.Abandonments.with(l.To)
		}
	}
	h.abandonEpochs(u.Journal.Epochs(), common)
	if err := u.Archive.cut(ctx, h, common); err != nil {
		return err
	}
	u.deadEnds = nil // it has this server's own branch
	return u.listAbandoned(ctx, h, common)
}

// settleFork looks for other branches beside h, which follows this server's, if there is a sign of one. It abandons
// them once they have stopped growing or the operator has overruled them, and keeps h.Forked set until then. It reports
// whether it has abandoned them as overruled.
func (u *Uploader) settleFork(ctx context.Context, h *Manifest) (overruled bool, err error) {
	for end := range u.deadEnds {
		if end.Seq > h.End().Seq && !h.Abandonments.Has(end) && !u.examined[end] {
			u.SuspectFork()
		}
	}
	if !h.Forked && !u.SuspectsFork() {
		return false, nil
	}
	segments, err := u.Archive.Segments(ctx, 0)
	if err != nil {
		return false, err
	}
	fork, err := u.Archive.ForkIn(ctx, h, segments)
	if err != nil {
		return false, err
	}
	mayAbandon := fork != nil && !u.Masterless
	overruled = mayAbandon && u.areOverruled(ctx, segments, fork.Ends[1:])
	if overruled || mayAbandon && u.quiet.hasLasted(fork.Ends[1:]...) {
		for _, end := range fork.Ends[1:] {
			h.Abandonments = h.Abandonments.with(end)
		}
		if err := u.listAbandoned(ctx, h, fork.Shared.Seq); err != nil {
			return false, err
		}
		fork = nil
	}
	h.Forked = fork != nil
	u.open.Store(fork)
	u.suspects.Store(fork != nil) // in case h is not stored
	u.examined = maps.Clone(u.deadEnds)
	return overruled, nil
}

// areOverruled reports whether all these ends of log segments lie in epochs that the operator has given up. An end that
// cannot be read does not. Each decision of the operator counts once, because a branch that comes back still has a sender.
func (u *Uploader) areOverruled(ctx context.Context, segments []LogSegment, ends []TimedPos) bool {
	if u.Overruled.IsZero() || u.Overruled == u.spent {
		return false
	}
	for _, end := range ends {
		i := slices.IndexFunc(segments, func(p LogSegment) bool { return p.To == end.Pos })
		recs, err := u.Archive.withoutCold().Records(ctx, segments[i])
		if err != nil || u.Overruled.Less(recs[len(recs)-1].Epoch) {
			return false
		}
	}
	return true
}

// listAbandoned adds to h the chains of log segments after record common that this server never had, and their bases.
func (u *Uploader) listAbandoned(ctx context.Context, h *Manifest, common record.Seq) error {
	segments, err := u.Archive.Segments(ctx, common)
	if err != nil {
		return err
	}
	for _, tip := range chainEnds(h.Living(segments)) {
		if u.disowns(tip.To) {
			h.Abandonments = h.Abandonments.with(TimedPos{tip.To, tip.Time})
		}
	}
	bases, err := u.Archive.Bases(ctx)
	dead := h.deadEnds(segments)
	for _, b := range bases {
		if b.At.Seq > common && (dead[b.At] && !u.has(b.At) || u.disowns(b.At)) {
			h.Abandonments = h.Abandonments.with(TimedPos{b.At, b.Time})
		}
	}
	return err
}

// reviveOwn takes this server's records off the abandoned positions of h, where the other side of a fork may have listed
// them.
func (u *Uploader) reviveOwn(h *Manifest) {
	if slices.Equal(h.Abandonments, u.revised) {
		return
	}
	own, listed := u.Journal.Epochs(), h.Abandonments
	h.Abandonments = slices.DeleteFunc(slices.Clone(listed), func(p TimedPos) bool {
		return p.Seq <= u.Journal.Committed() && (u.has(p.Pos) || beginsEpoch(own, p.Sum))
	})
	if len(h.Abandonments) == len(listed) {
		u.revised = listed
	}
}

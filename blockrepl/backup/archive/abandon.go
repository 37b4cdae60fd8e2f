package archive

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: an uploader whose journal contradicts the archive. Does: finds the last record that the two share, and
// lists the objects after it as abandoned. Goes to: the manifest, whose readers then ignore those objects.
//
// The epochs cannot exclude those objects, because servers that were put back in time continue in the same epoch as the
// history that they have forgotten, or in a lower one. Nor can the objects be deleted, because they may be locked.

// Abandonments lists positions that have dropped out of the volume's history, in the order of their discovery: the end
// of each abandoned chain of log segments, each base on such a chain, and the first record of each abandoned epoch.
type Abandonments []TimedPos

// abandonmentsMax bounds the Abandonments of a manifest. Beyond it the oldest are dropped.
const abandonmentsMax = 1024

// Has reports whether a position is listed.
func (l Abandonments) Has(at record.Pos) bool {
	return slices.ContainsFunc(l, func(p TimedPos) bool { return p.Pos == at })
}

// MayInclude reports whether an abandoned record may have the number seq.
func (l Abandonments) MayInclude(seq record.Seq) bool {
	return slices.ContainsFunc(l, func(p TimedPos) bool { return seq <= p.Seq })
}

func (l Abandonments) with(at TimedPos) Abandonments {
	if l.Has(at.Pos) {
		return l
	}
	return append(slices.Clip(l[max(0, len(l)+1-abandonmentsMax):]), at)
}

// deadEnds returns the positions from which the ascending log segments lead only to abandoned records.
func (h *Manifest) deadEnds(segments []LogSegment) map[record.Pos]bool {
	if len(h.Abandonments) == 0 {
		return nil
	}
	dead := map[record.Pos]bool{}
	for _, p := range h.Abandonments {
		dead[p.Pos] = true
	}
	for _, l := range h.Timelines {
		dead[l.To.Pos] = false
	}
	for _, p := range slices.Backward(segments) {
		if _, judged := dead[p.From]; !judged || !dead[p.To] {
			dead[p.From] = dead[p.To]
		}
	}
	return dead
}

// Living returns the ascending log segments without the abandoned ones.
func (h *Manifest) Living(segments []LogSegment) []LogSegment {
	dead := h.deadEnds(segments)
	if dead == nil {
		return segments
	}
	return slices.DeleteFunc(slices.Clone(segments), func(p LogSegment) bool { return dead[p.To] })
}

// HasAbandoned reports whether the volume has abandoned a standby's state m. A store that has merely lost the record of
// m is no evidence. HasAbandoned makes no request unless h lists an abandoned record that far on. livesBelow is
// the verdict of a BelowWatch on m.
func (a *Archive) HasAbandoned(ctx context.Context, h *Manifest, m writers.Moment, livesBelow bool) (bool, error) {
	at := PositionOf(m)
	// The epoch of record 1 is exempt, because accepting an image alters that entry (epochs.Unlike).
	begunAgain := func(e Epoch) bool {
		return e.Epoch == at.Epoch && e.First > 1 && at.EpochSum != 0 && e.Sum != at.EpochSum
	}
	if slices.ContainsFunc(h.Epochs, begunAgain) {
		return true, nil
	}
	if at.Sum == 0 || !h.Abandonments.MayInclude(at.Seq) {
		return false, nil
	}
	segments, err := a.Segments(ctx, at.Seq-1)
	if err != nil {
		return false, err
	}
	h = h.clone()
	chains := NewChains(segments)
	if err := a.ExtendTimelines(ctx, h, segments, chains, DeadEnds{}); err != nil {
		return false, err
	}
	for _, l := range h.Timelines {
		if l.To.Seq == at.Seq {
			return l.To.Pos != at.Pos, nil
		}
		if chain := chains.To(l.To.Pos, at.Seq); spans(chain, at.Seq) {
			descends, err := a.descends(ctx, chain, at.Pos, nil)
			return !descends && err == nil, err
		}
	}
	for _, end := range h.Abandonments {
		if leads, err := a.connects(ctx, chains, at.Pos, end.Pos); leads || err != nil {
			return leads, err
		}
	}
	if livesBelow && len(h.Timelines) > 0 && h.End().Seq < at.Seq {
		return true, nil
	}
	return h.hasAbandonedEpoch(at.EpochSum) || h.wentBackOver(TimedPos{at.Pos, m.Time}), nil
}

// hasAbandonedEpoch reports whether the volume has abandoned the whole epoch whose first record has this checksum. That
// needs neither records nor clocks. An epoch that h merely lacks is no evidence, because h may be an old version.
func (h *Manifest) hasAbandonedEpoch(sum uint64) bool {
	return sum != 0 && !beginsEpoch(h.Epochs, sum) && slices.ContainsFunc(h.Abandonments, func(p TimedPos) bool { return p.Sum == sum })
}

func beginsEpoch(list []Epoch, sum uint64) bool {
	return slices.ContainsFunc(list, func(e Epoch) bool { return e.Sum == sum })
}

// abandonEpochs lists the archived epochs that began after record common and are not among the journal's, own. It
// spares those before own, which the journal may have pruned.
func (h *Manifest) abandonEpochs(own []Epoch, common record.Seq) {
	for _, e := range h.Epochs {
		if len(own) > 0 && own[0].Epoch.Less(e.Epoch) && e.First > max(common, 1) && e.First <= h.End().Seq && !beginsEpoch(own, e.Sum) {
			h.Abandonments = h.Abandonments.with(TimedPos{Pos: record.Pos{Seq: e.First, Sum: e.Sum}})
		}
	}
}

// wentBackOver reports whether the times place a record, which may be pruned, in an abandoned history: it precedes an
// abandoned record in number and time, and the volume has since written a lower number. Either sign alone could come
// from a clock that was set back, and a store that has lost the newest records. It serves where the epochs show nothing,
// and needs no living source, in contrast to a BelowWatch.
func (h *Manifest) wentBackOver(at TimedPos) bool {
	return len(h.Timelines) > 0 && h.End().Seq < at.Seq && h.End().Time > at.Time &&
		slices.ContainsFunc(h.Abandonments, func(p TimedPos) bool { return at.Seq <= p.Seq && at.Time <= p.Time })
}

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

// newer tracks a manifest from a newer master whose history diverges from the journal's, to notice when that master
// stops uploading.
type newer struct {
	end   TimedPos  // the end of that manifest's records
	since time.Time // when end was first observed
}

// hasStopped reports whether end was the same in all calls of the last newerFor.
func (n *newer) hasStopped(end TimedPos) bool {
	if n.end != end || n.since.IsZero() {
		*n = newer{end, time.Now()}
	}
	return time.Since(n.since) >= newerFor
}

// ForgottenEnd returns the end of the archive as of the last Refresh, and reports whether the volume has forgotten that
// record. That is so if the archive is ahead of the journal, has stopped growing, and its last master is in sync. Any
// other master may be a successor that lives on, and is merely idle.
func (u *Uploader) ForgottenEnd(isInSync func(record.ServerID) bool) (record.Pos, bool) {
	h := u.manifest
	if len(h.Timelines) == 0 || len(h.Epochs) == 0 || h.End().Seq <= u.Journal.Committed() {
		return record.Pos{}, false
	}
	return h.End().Pos, u.newer.hasStopped(h.End()) && isInSync(h.Epochs[len(h.Epochs)-1].Epoch.Server)
}

// findFork is like diverged, but also compares checksums. A server that was put back in time together with its memory
// begins no new epoch, so only the checksums show where it has left the archived history.
func (u *Uploader) findFork(ctx context.Context, h *Manifest) (common record.Seq, diverged bool, err error) {
	common, diverged = u.diverged(h)
	if !u.isForeign(h) {
		return common, false, nil
	}
	upto := min(common, u.Journal.Committed())
	shared, err := u.lastShared(ctx, h, upto)
	if shared < upto {
		if err == nil {
			u.fork.Store(&fork{common: shared, end: h.End().Pos, epoch: u.newestEpoch()})
		}
		return shared, true, err
	}
	return common, diverged, err
}

// fork is a result of findFork that the epochs do not show. The uploader remembers it, because the journal may be trimmed
// during newerFor. The forgotten records would then pass for the volume's own, with a gap after them.
type fork struct {
	common record.Seq // the last number that the two histories share
	end    record.Pos // of the archived history
	epoch  Epoch      // the journal's newest epoch at that time
}

// knownFork returns the remembered fork, or nil. Another epoch voids it, because this server may have lost a split brain.
func (u *Uploader) knownFork() *fork {
	if f := u.fork.Load(); f != nil && f.epoch == u.newestEpoch() {
		return f
	}
	return nil
}

func (u *Uploader) newestEpoch() Epoch {
	if list := u.Journal.Epochs(); len(list) > 0 {
		return list[len(list)-1]
	}
	return Epoch{}
}

// ForkedBefore reports whether the checksums have shown that the volume left the archived history before its record seq.
func (u *Uploader) ForkedBefore(seq record.Seq) bool {
	f := u.knownFork()
	return f != nil && f.common < seq && seq <= f.end.Seq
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

func wentBack(common, end record.Seq) string {
	return fmt.Sprintf("the volume went back to record number %d, and the archive had %d", common, end)
}

func (u *Uploader) veto() error {
	if u.Veto == nil {
		return nil
	}
	return u.Veto()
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
	return u.listAbandoned(ctx, h, common)
}

// listAbandoned adds to h the chains of log segments after record common that this server never had, and their bases.
func (u *Uploader) listAbandoned(ctx context.Context, h *Manifest, common record.Seq) error {
	segments, err := u.Archive.Segments(ctx, common)
	if err != nil {
		return err
	}
	for _, tip := range tips(h.Living(segments), common, math.MaxUint64, nil) {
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

// reviseAbandoned corrects the list of abandoned positions in h, when that list has changed or the uploader has met
// more stray log segments. The other side of a split brain may have listed this server's records. And a server that was
// put back in time with its memory may have continued the archive beside a longer chain, which readers would prefer.
func (u *Uploader) reviseAbandoned(ctx context.Context, h *Manifest) error {
	if !slices.Equal(h.Abandonments, u.revised) {
		own := u.Journal.Epochs()
		h.Abandonments = slices.DeleteFunc(slices.Clone(h.Abandonments), func(p TimedPos) bool {
			return p.Seq <= u.Journal.Committed() && (u.has(p.Pos) || beginsEpoch(own, p.Sum))
		})
		u.revised = u.manifest.Abandonments
		if len(h.Abandonments) < len(u.revised) { // check again, in case h is not stored
			u.revised = nil
		}
	}
	for stray := range u.abandoned {
		if stray.Seq > h.End().Seq && !h.Abandonments.Has(stray) && u.disowns(stray) && !u.isForeign(h) && u.veto() == nil {
			if err := u.listAbandoned(ctx, h, 0); err != nil {
				return err
			}
			h.Abandonments = h.Abandonments.with(TimedPos{Pos: stray})
		}
	}
	return nil
}

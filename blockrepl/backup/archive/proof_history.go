package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the proof of an archive or a standby. Does: checks that restores and the standby follow the volume's
// history, because equal content at one position says nothing if they end on another chain of records (rule E3). Goes
// to: a Difference, and the Send that abandons the other chain.
//
// The check reads the archive as a restore does, and relies on no verdict of abandon.go. Its only evidence is a record
// number with two checksums. A missing object is no evidence, because the store may have lost it, or may list it late.

// ErrStrayEnd means that the archive ends outside this server's history, and that this server may not change that.
var ErrStrayEnd = errors.New("a restore of the newest state would give writes that this server does not have")

// Stray is a chain of records that restores take for the newest state, although the volume has left it.
type Stray struct {
	End TimedPos
	// Contradicted is the number of a committed record that has another checksum in the chain.
	Contradicted record.Seq
	// First is the first number after the fork; see firstApart.
	First record.Seq

	chain []LogSegment
	bases []BaseName // all of the archive's bases
}

// FindStray returns nil if the archive's newest state lies in the journal's history, or continues it. It returns
// ErrStrayEnd if the evidence is missing, or if the journal itself may be the history that the volume has left.
func (a *Archive) FindStray(ctx context.Context, j Journal) (*Stray, error) {
	a = a.withoutCold()
	inv, err := a.Inventory(ctx)
	if err != nil {
		return nil, err
	}
	h, u := inv.Manifest, Uploader{Journal: j}
	if len(h.Timelines) == 0 || !u.disowns(h.End().Pos) {
		return nil, nil
	}
	end := h.End()
	own, err := j.TimedPos(min(j.Committed(), end.Seq))
	if err != nil || own.Pos == end.Pos {
		return nil, err
	}
	chains := NewChains(inv.Segments)
	chain := chains.To(end.Pos, 0)
	if !spans(chain, own.Seq) {
		return nil, fmt.Errorf("%w, up to number %d; the archive lacks the records that would show their origin", ErrStrayEnd, end.Seq)
	}
	if lags, err := a.Passes(ctx, chain, own.Pos); lags || err != nil {
		return nil, err
	}
	recs, err := a.Records(ctx, chain[len(chain)-1])
	if err != nil {
		return nil, err
	}
	if !h.overrules(recs[len(recs)-1].Epoch) || h.Epochs[len(h.Epochs)-1] != u.newestEpoch() {
		return nil, fmt.Errorf("%w, up to number %d; another master may have taken over", ErrStrayEnd, end.Seq)
	}
	living := starts(chains.To(own.Pos, 0)) // the journal may be trimmed past the fork
	first := a.firstApart(ctx, chain, func(at record.Pos) bool { return living[at] || u.has(at) })
	return &Stray{End: end, Contradicted: own.Seq, First: first, chain: chain, bases: inv.Bases}, nil
}

// starts returns the positions that the log segments continue.
func starts(chain []LogSegment) map[record.Pos]bool {
	set := make(map[record.Pos]bool, len(chain))
	for _, p := range chain {
		set[p.From] = true
	}
	return set
}

// firstApart returns the number after the last record of chain that is known to be shared with another history. Missing
// evidence lowers the result, so that a Difference omits no wrong moment.
func (a *Archive) firstApart(ctx context.Context, chain []LogSegment, isShared func(record.Pos) bool) record.Seq {
	for _, p := range slices.Backward(chain) {
		if !isShared(p.From) {
			continue
		}
		recs, _ := a.Records(ctx, p) // without them, the whole segment counts as apart
		for _, r := range slices.Backward(recs) {
			if isShared(r.Pos()) {
				return r.Seq + 1
			}
		}
		return p.From.Seq + 1
	}
	return 1
}

// overrules reports whether the history of h prevails over a conflicting record of the epoch e. It does not if e may
// belong to a successor of the last master in h.
func (h *Manifest) overrules(e record.Epoch) bool {
	if len(h.Epochs) == 0 {
		return false
	}
	last := h.Epochs[len(h.Epochs)-1].Epoch
	return e.Server == last.Server || e.Less(last)
}

// StrayWatch remembers since when a stray chain has had the same end.
type StrayWatch struct{ seen newer }

// Confirm returns ErrStrayEnd until the chain has not grown for newerFor, because its writer may still be running.
func (w *StrayWatch) Confirm(s *Stray) error {
	if w.seen.hasStopped(s.End) {
		return nil
	}
	return fmt.Errorf("%w, up to number %d; they are given up once they have not grown for %.0f minutes", ErrStrayEnd, s.End.Seq, newerFor.Minutes())
}

// HistoryDifference describes a backup or a standby that has another record than its volume at the number seq. Any of
// the volume's size bytes may differ then. first is the first number after the fork.
func HistoryDifference(first, seq record.Seq, size int64, now time.Time) client.Difference {
	return client.Difference{Found: now, Bytes: size, Number: uint64(seq), First: uint64(first)}
}

// GiveUp makes the next Send abandon a confirmed stray chain. It is safe for concurrent use.
func (u *Uploader) GiveUp(s *Stray) { u.strayEnd.Store(new(s.End)) }

// abandonStray takes the chain that GiveUp has named out of h, if the evidence still holds, and returns the reason. It
// lists only that chain and its bases, and deletes nothing. A veto postpones it.
func (u *Uploader) abandonStray(ctx context.Context, h *Manifest) (gap string, err error) {
	end := u.strayEnd.Load()
	if end == nil || u.veto() != nil {
		return "", nil
	}
	s, err := u.Archive.FindStray(ctx, u.Journal)
	if err != nil && !errors.Is(err, ErrStrayEnd) && !IsDamage(err) {
		return "", err
	}
	if s == nil || s.End != *end {
		u.strayEnd.CompareAndSwap(end, nil)
		return "", nil
	}
	h.Abandonments = h.Abandonments.with(s.End)
	for _, b := range s.bases {
		if !u.disowns(b.At) {
			continue
		}
		if onChain, err := u.Archive.withoutCold().Passes(ctx, s.chain, b.At); err != nil && !IsDamage(err) {
			return "", err
		} else if onChain {
			h.Abandonments = h.Abandonments.with(TimedPos{b.At, b.Time})
		}
	}
	if len(h.Timelines) == 0 || !u.disowns(h.End().Pos) { // only readers have followed the chain
		return "", nil
	}
	common, err := u.lastShared(ctx, h, s.Contradicted)
	if err != nil {
		return "", err
	}
	h.abandonEpochs(u.Journal.Epochs(), common)
	u.breaks++
	return wentBack(common, s.End.Seq), u.Archive.cut(ctx, h, common)
}

// LeftAt returns the first number after the fork if the source's proof shows that the source has left the history of a
// standby's state m, and otherwise 0. The proof must be later than m, and restores must pass through it, because
// otherwise the proof may be the outdated one.
func (a *Archive) LeftAt(ctx context.Context, m writers.Moment) (record.Seq, error) {
	inv, err := a.Inventory(ctx)
	if err != nil {
		return 0, err
	}
	h := inv.Manifest
	proven := record.Pos{Seq: record.Seq(h.Proof.Number), Sum: h.Proof.Sum}
	if len(h.Timelines) == 0 || h.Proof.Differs() || !h.Proof.Time.After(time.Unix(0, m.Time)) || proven.Seq > m.Seq || !h.overrules(m.Epoch) {
		return 0, nil
	}
	chains := NewChains(inv.Segments)
	if living, err := a.connects(ctx, chains, proven, h.End().Pos); !living || err != nil {
		return 0, err
	}
	if proven == m.Pos() {
		return 0, nil
	}
	if proven.Seq < m.Seq {
		chain := chains.To(m.Pos(), proven.Seq) // a standby that has caught up is at the end of a log segment
		if !spans(chain, proven.Seq) {
			return 0, nil
		}
		if passes, err := a.Passes(ctx, chain, proven); passes || err != nil {
			return 0, err
		}
	}
	living := starts(chains.To(h.End().Pos, 0))
	return a.firstApart(ctx, chains.To(m.Pos(), 0), func(at record.Pos) bool { return living[at] }), nil
}

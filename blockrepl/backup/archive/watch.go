package archive

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
)

// Comes from: Audit. Does: finds in an audit's listing the log segments that somebody may have replaced, and reads only
// those. It also notes the content of the audited base. Goes to: the archiver, which reports a thief in the status.
//
// A thief can choose an object's name and content, but not the time that the store gives to it. The servers' keys need
// not be allowed to list versions, so that time is all there is to go by.

// ErrReplaced marks the damage of a log segment that was stored again, or long after its records were written.
var ErrReplaced = errors.New("a log segment was replaced by a damaged one")

const (
	// uploadDelayMax is how long after its last record a log segment is normally stored. A later one is suspect.
	uploadDelayMax = 2 * time.Minute
	// suspectReadsMax bounds the log segments that one audit reads. The other suspects wait for the next audit.
	suspectReadsMax = 16
)

// Watch is what a server remembers from one audit of a volume to the next. The zero Watch remembers nothing.
type Watch struct {
	// Base is the last base that an audit has read, and Content is a checksum of the objects that it lists.
	Base    BaseName
	Content Sum

	end    TimedPos            // the end of the audited records
	stored time.Time           // the latest time of the audited log segments, by the store's clock
	unread map[LogSegment]bool // the suspects that no audit has found intact yet
}

// isSuspect reports whether a log segment with this time in the store must be read.
func (w *Watch) isSuspect(p LogSegment, stored time.Time) bool {
	wasAudited := p.To.Seq <= w.end.Seq
	isLate := stored.Sub(time.Unix(0, p.Time)) > uploadDelayMax
	return w.unread[p] || stored.After(w.stored) && (wasAudited || isLate)
}

// checkSegments reads the suspects among a chain of log segments that leads to end. listed has their objects.
func (w *Watch) checkSegments(ctx context.Context, a *Archive, chain []LogSegment, listed map[LogSegment]objstore.Object, end TimedPos) error {
	var suspects []LogSegment
	unread := map[LogSegment]bool{}
	latest := w.stored
	for _, p := range chain {
		stored := listed[p].Time
		if w.isSuspect(p, stored) {
			suspects = append(suspects, p)
			unread[p] = true
		}
		latest = order.Later(stored, latest)
	}
	w.end = end
	w.stored = latest
	w.unread = unread
	for _, p := range suspects[:min(len(suspects), suspectReadsMax)] {
		_, err := a.readSegment(ctx, p)
		if IsDamage(err) && !errors.Is(err, objstore.ErrMissing) {
			return fmt.Errorf("%w: %w", ErrReplaced, err)
		}
		if err != nil {
			return ColdAsLost(err)
		}
		delete(w.unread, p)
	}
	return nil
}

func (w *Watch) noteBase(b *Base) {
	w.Base = b.BaseName
	content := b.Contents()
	for _, l := range b.Layers {
		content = append(content, l.Objects[:]...)
	}
	w.Content = sha256.Sum256(fmt.Append(content, b.Size))
}

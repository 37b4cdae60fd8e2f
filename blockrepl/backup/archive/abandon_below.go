package archive

import (
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each round of a standby. Does: notices that the source lives on with fewer records than the standby has.
// That needs no records, no epochs and no common clock, and a store cannot feign it by losing objects. Goes to:
// HasAbandoned.

// belowFor is the time after which every heartbeat that counts as live was made after the watch began: an earlier one
// has arrived, was read, and has expired.
const belowFor = uploadDelayMax + HeartbeatEvery + LiveFor

// BelowWatch remembers since when a source's servers have reported only numbers below a standby's position.
type BelowWatch struct {
	at          record.Pos
	since, last time.Time
}

// Confirms notes the news of one round, and reports whether the source has lived below at for belowFor without a pause.
// It then begins anew, so that the caller reads the archive only that often.
func (w *BelowWatch) Confirms(news News, at record.Pos, now time.Time) bool {
	if !news.Live || news.Twin || news.Committed >= at.Seq {
		*w = BelowWatch{}
		return false
	}
	if w.at != at || now.Sub(w.last) > HeartbeatEvery {
		w.at, w.since = at, now
	}
	w.last = now
	if now.Sub(w.since) < belowFor {
		return false
	}
	w.since = now
	return true
}

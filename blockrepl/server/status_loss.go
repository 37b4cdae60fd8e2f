package server

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/promotion"
)

// Comes from: the assessment of a promotion. Does: converts the possible loss from record numbers to seconds
// and bytes. Goes to: the report that the operator sees before accepting it.

// Loss returns an upper bound on the age of the oldest write that may be missing here, and an estimate of the
// missing bytes. Writes since the last contact with the master cannot be counted.
func (v *Volume) Loss(r *promotion.Report) (since time.Duration, bytes int64) {
	since = time.Duration(r.SilentFor)
	log := v.log.Load()
	if r.MissingFirst != 0 && log != nil {
		if rec, err := log.Get(min(r.MissingFirst-1, log.Last().Seq)); err == nil { // it may have been trimmed
			since = max(since, v.s.opt.Wall().Sub(time.Unix(0, rec.Time)))
		}
		if kept := log.Last().Seq + 1 - log.First(); kept > 0 {
			bytes = log.Bytes() / int64(kept) * int64(r.MissingLast+1-r.MissingFirst)
		}
	}
	return since, bytes
}

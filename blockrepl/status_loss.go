package blockrepl

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica/promotion"
)

// Comes from: the judgement of a promotion. Does: says in seconds and bytes what clients could lose by it,
// which numbers tell nobody. Goes to: the report, before anything is given up.

// Loss gives how old the oldest write is that may be missing here, at most, and about how many bytes
// those are that this server knows of. What was written after the master was last heard nobody can count.
func (v *Volume) Loss(r *promotion.Report) (since time.Duration, bytes int64) {
	since = time.Duration(r.SilentFor)
	log := v.log.Load()
	if r.MissingFirst != 0 && log != nil {
		if rec, err := log.Get(min(r.MissingFirst-1, log.Last().Seq)); err == nil { // else it is kept no more
			since = max(since, v.s.opt.Wall().Sub(time.Unix(0, rec.Time)))
		}
		if kept := log.Last().Seq + 1 - log.First(); kept > 0 {
			bytes = log.Bytes() / int64(kept) * int64(r.MissingLast+1-r.MissingFirst)
		}
	}
	return since, bytes
}

package sim

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/journal/record"
)

// highWaterMark models the high-water file (rule M10). That file notes, outside the journal, how far the journal was
// durable, so that a server can detect that it has lost records.
type highWaterMark struct {
	durable   record.Pos
	following record.Epoch
	promised  record.Epoch
}

// forgot compares the high-water marks with the journal, as a real server does at startup. It returns the reason if the
// journal has lost data, and otherwise "".
func (k *highWaterMark) forgot(saved *saved.Start, j *journal) string {
	h := &saved.Hard
	switch {
	case *k == highWaterMark{}:
		return ""
	case h.Promised.Less(k.promised):
		return "the journal promised less than the high-water file remembers"
	case h.Following.Less(k.following):
		return "the journal follows an older epoch than the high-water file remembers"
	case k.following.Less(h.Following) || h.Resync != nil:
		return ""
	case saved.Last.Seq < k.durable.Seq:
		return "the journal ends below what the high-water file remembers"
	}
	if rec := j.os.get(k.durable.Seq); rec != nil && j.spotAt(k.durable.Seq) == nil && rec.Sum != k.durable.Sum {
		return "a record has another sum than the high-water file remembers"
	}
	return ""
}

// writeHighWater makes the high-water marks durable.
func (n *node) writeHighWater() {
	n.highWaterFile = n.highWater
	n.sync.highWater = false
}

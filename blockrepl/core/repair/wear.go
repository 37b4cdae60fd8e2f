package repair

import (
	"slices"
	"time"
)

const (
	// A disk rots once it has strikesMax strikes within strikeLife. Repairs less than strikeGap apart are one
	// strike, since one accident may damage many blocks. A block that needs a second repair is always a strike.
	strikesMax = 10
	strikeLife = 7 * 24 * time.Hour
	strikeGap  = 10 * time.Second
	// recentMax bounds the repaired extents that are remembered.
	recentMax = 32
	// waryFor is how long a repaired copy is the last choice as a master, unless a scrub finds it intact first.
	waryFor = 24 * time.Hour
)

// Wear is the record of a copy's repairs.
type Wear struct {
	Blocks  uint64      `json:"blocks,omitempty"` // repaired in total
	Last    time.Time   `json:"last,omitzero"`
	Cleared uint64      `json:"cleared,omitempty"` // Blocks at the start of the last complete scrub
	Strikes []time.Time `json:"strikes,omitempty"` // the newest, ascending
	Recent  Set         `json:"recent,omitempty"`
}

// After returns the record after a repair.
func (w Wear) After(now time.Time, repaired Set) Wear {
	w.Blocks, w.Last = w.Blocks+uint64(repaired.Blocks()), now
	n := len(w.Strikes)
	if n == 0 || now.Sub(w.Strikes[n-1]).Abs() >= strikeGap || slices.ContainsFunc(repaired, w.Recent.Overlaps) {
		w.Strikes = append(slices.Clone(w.Strikes[max(0, n+1-strikesMax):]), now)
	}
	if w.Recent = w.Recent.With(repaired...); len(w.Recent) > recentMax {
		w.Recent = repaired[:min(len(repaired), recentMax)]
	}
	return w
}

// Rotting reports whether the disk keeps damaging blocks.
func (w Wear) Rotting(now time.Time) bool {
	return len(w.Strikes) >= strikesMax && now.Sub(w.Strikes[0]) < strikeLife
}

// Lately reports whether the copy was repaired a short while ago, and no scrub has found it intact since.
func (w Wear) Lately(now time.Time) bool { return w.Blocks > w.Cleared && now.Sub(w.Last) < waryFor }

package repair

import (
	"slices"
	"time"
)

// One accident, such as a mount of the image, leaves wrong blocks that readers may find one by one for weeks. Only a
// scrub can tell that from a disk that keeps rotting. So a few strikes open an inquiry: the copy is scrubbed at once, and
// until that ends, wrong blocks that it has not reached count as part of the damage that is known already.

const (
	// A disk rots once it has strikesMax strikes within strikeLife. Repairs less than strikeGap apart are one
	// strike, since one accident may damage many blocks. A block that needs a second repair is always a strike.
	strikesMax = 10
	strikeLife = 7 * 24 * time.Hour
	strikeGap  = 10 * time.Second
	// inquiryAfter is the number of strikes since the last scrub that open an inquiry.
	inquiryAfter = 3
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
	Recent  Set         `json:"recent,omitempty"`  // repaired since a block last needed a second repair
	// Unproven counts the strikes since the last scrub that may all stem from one accident. Excused is set if a repair
	// during the inquiry was not counted as a strike.
	Unproven int  `json:"unproven,omitempty"`
	Excused  bool `json:"excused,omitempty"`
}

// After returns the record after a repair. fresh means that no earlier accident explains the damage: the disk has
// failed a read, or the scrub under way had found the blocks intact.
func (w Wear) After(now time.Time, repaired Set, fresh bool) Wear {
	w.Blocks += uint64(repaired.Blocks())
	w.Last = now
	n := len(w.Strikes)
	switch {
	case slices.ContainsFunc(repaired, w.Recent.Overlaps):
		w.Recent = nil // a second mount changes the same blocks again, and is one strike too
		w.strike(now)
	case n > 0 && now.Sub(w.Strikes[n-1]).Abs() < strikeGap:
	case fresh:
		w.strike(now)
	case w.Inquiring(now):
		w.Excused = true
	default:
		w.Unproven++
		w.strike(now)
	}
	w.Recent = w.Recent.With(repaired...)
	if len(w.Recent) > recentMax {
		w.Recent = repaired[:min(len(repaired), recentMax)]
	}
	return w
}

func (w *Wear) strike(now time.Time) {
	w.Strikes = append(slices.Clone(w.Strikes[max(0, len(w.Strikes)+1-strikesMax):]), now)
}

// Inquiring reports whether a scrub must show at once if the strikes stem from one accident.
func (w Wear) Inquiring(now time.Time) bool { return w.Unproven >= inquiryAfter && !w.Rotting(now) }

// Scrubbed returns the record after a complete scrub, at whose start Blocks was before. again means that it has
// excused damage, so another scrub must show whether more has appeared since.
func (w Wear) Scrubbed(before uint64) (next Wear, again bool) {
	again = w.Excused
	w.Cleared = before
	w.Unproven = 0
	w.Excused = false
	return w, again
}

// Rotting reports whether the disk keeps damaging blocks.
func (w Wear) Rotting(now time.Time) bool {
	return len(w.Strikes) >= strikesMax && now.Sub(w.Strikes[0]) < strikeLife
}

// Lately reports whether the copy was repaired a short while ago, and no scrub has found it intact since.
func (w Wear) Lately(now time.Time) bool { return w.Blocks > w.Cleared && now.Sub(w.Last) < waryFor }

package repair

import (
	"slices"
	"time"
)

// A strike is a repair that counts as a sign of a rotting (failing) disk.
//
// One accident, such as a mount of the image, leaves wrong blocks that readers may find one by one for weeks. Only a
// scrub can tell that from a disk that keeps rotting. So a few strikes open an inquiry: the copy is scrubbed at once.
// Until that scrub ends, wrong blocks that it has not reached count as part of the damage that is known already.

const (
	// A disk counts as rotting once it has strikesMax strikes (counted repairs) within strikeLife. Repairs less than
	// strikeGap apart are one strike, since one accident may damage many blocks. A block that needs a second repair is
	// always a strike.
	strikesMax = 10
	strikeLife = 7 * 24 * time.Hour
	strikeGap  = 10 * time.Second
	// inquiryAfter is the number of strikes (counted repairs) since the last scrub at which the copy is scrubbed at
	// once.
	inquiryAfter = 3
	// recentMax bounds the repaired extents that are remembered.
	recentMax = 32
	// waryFor is how long a repaired copy is the last choice as a master, unless a scrub finds it intact first.
	waryFor = 24 * time.Hour
)

// Wear is the history of the repairs of one copy, from which Rotting judges its disk.
type Wear struct {
	Blocks  uint64      `json:"blocks,omitempty"` // repaired in total
	Last    time.Time   `json:"last,omitzero"`
	Cleared uint64      `json:"cleared,omitempty"` // the value of Blocks when the last complete scrub began
	Strikes []time.Time `json:"strikes,omitempty"` // the times of the newest strikes, ascending
	Recent  Set         `json:"recent,omitempty"`  // repaired since a block last needed a second repair
	// Unproven counts the strikes since the last scrub that may all stem from one accident. Excused is set if a repair
	// was not counted as a strike, because the scrub that investigates those strikes was still due or running.
	Unproven int  `json:"unproven,omitempty"`
	Excused  bool `json:"excused,omitempty"`
}

// After returns w updated for a repair of the given blocks. fresh means that no earlier accident explains the damage:
// the disk has failed a read, or the scrub under way had found the blocks intact.
func (w Wear) After(now time.Time, repaired Set, fresh bool) Wear {
	w.Blocks += uint64(repaired.Blocks())
	w.Last = now
	n := len(w.Strikes)
	switch {
	case slices.ContainsFunc(repaired, w.Recent.Overlaps):
		w.Recent = nil // so that a second mount, which changes the same blocks, is only one strike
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

// Inquiring reports whether the copy must be scrubbed at once, to show whether its recent repairs stem from one
// accident or from a rotting disk.
func (w Wear) Inquiring(now time.Time) bool { return w.Unproven >= inquiryAfter && !w.Rotting(now) }

// Scrubbed returns w updated for a complete scrub. before is the value that Blocks had when the scrub began. again
// means that some repairs were not counted as strikes meanwhile, so another scrub must show whether more damage has
// appeared since.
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

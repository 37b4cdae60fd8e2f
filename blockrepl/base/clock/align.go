package clock

import "time"

// The functions in this file align the periodic timers of a server's volumes and links so that they fire together,
// because waking an idle process costs far more than a timer's work. The parameter age is the time since an origin that
// all those timers share.

// UntilBeat returns the time until age reaches the next multiple of period.
func UntilBeat(age, period time.Duration) time.Duration { return period - age%period }

// AtLeast returns a wait between period and 9/8 of period, for a periodic timer that must never fire early. The extra
// wait moves all such timers toward common instants, so that they fire together. Those instants are a little more than
// period apart, so that a timer that is slightly late does not miss the next one.
func AtLeast(age, period time.Duration) time.Duration {
	beat := period + period/16
	return period + min(UntilBeat(age+period, beat)%beat, period/8)
}

package clock

import "time"

// Waking an idle process costs far more than the work of a timer. So the periodic timers of a server's volumes
// and links fire together. age is the time since an origin that they share.

// UntilBeat returns the time until the next multiple of period.
func UntilBeat(age, period time.Duration) time.Duration { return period - age%period }

// AtLeast returns a wait of period to 9/8 of it, for a timer that must never fire early. Such timers
// converge on common instants. These are a little more than period apart, so that a slight delay skips none.
func AtLeast(age, period time.Duration) time.Duration {
	beat := period + period/16
	return period + min(UntilBeat(age+period, beat)%beat, period/8)
}

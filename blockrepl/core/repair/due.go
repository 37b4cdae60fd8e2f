package repair

import "time"

const (
	// masterPause is how long a master waits before it begins a scrub, after its start or after the last step of any
	// scrub. slavePause is longer, so that the master normally begins first, and scrubs all copies at once.
	masterPause = time.Minute
	slavePause  = 10 * time.Minute
	// uncheckedEvery is the longest interval between scrubs while some blocks have no checksums.
	uncheckedEvery = 3 * 24 * time.Hour
	// doubtedPause delays the scrub of an image that was changed while the server was down. It gives the operator time
	// to accept a change that was made on purpose.
	doubtedPause = 10 * time.Minute
	// inquiryPause delays the urgent scrub after repeated repairs (Wear.Inquiring), so that it does not start beside a
	// scrub that is under way.
	inquiryPause = 5 * time.Second
)

// Schedule holds the facts that decide when a copy begins a scrub.
type Schedule struct {
	Every     time.Duration // the interval between scrubs; 0: never scrub
	Age       time.Duration // since the last scrub ended or, without one, since the copy was first seen; negative after a wrong clock
	Quiet     time.Duration // since the server started, or last took part in a scrub of the volume
	Master    bool
	Begun     bool // a scrub was interrupted
	Doubted   bool // the image was changed while the server was down, or the last scrub must be repeated
	Owed      bool // a resync skipped blocks that it took for unchanged, and no scrub has compared them
	Inquiring bool // repeated repairs call for a scrub, even if Every is 0; see Wear.Inquiring
	Unchecked bool // some blocks have no checksum
	Tried     bool // the last scrub also left blocks without checksums
}

// Due reports whether the copy should begin or resume a scrub.
func (s Schedule) Due() bool {
	if s.Inquiring {
		return s.Quiet >= inquiryPause
	}
	every := s.Every
	pause := min(masterPause, s.Every/2)
	if s.Unchecked {
		every = min(every, uncheckedEvery)
	}
	if !s.Master {
		pause = min(slavePause, 2*s.Every)
		every += pause
	}
	if s.Owed {
		every = 0
		pause = min(masterPause, s.Every/2)
	}
	if s.Doubted {
		every = 0
		pause = min(doubtedPause, 2*s.Every)
	}
	return s.Every > 0 && s.Quiet >= pause && (s.Begun || s.Unchecked && !s.Tried || s.Age.Abs() >= every)
}

// Urgency orders the scrubs that are due on one server; the highest goes first.
func (s Schedule) Urgency() int {
	switch {
	case s.Inquiring || s.Doubted || s.Owed:
		return 2
	case s.Begun || s.Unchecked:
		return 1
	}
	return 0
}

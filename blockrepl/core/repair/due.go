package repair

import "time"

const (
	// masterPause is how long a master waits after its start or after the last step of any scrub. slavePause is
	// longer, so that the master normally scrubs all copies at once.
	masterPause = time.Minute
	slavePause  = 10 * time.Minute
	// uncheckedEvery replaces a longer interval while a scrub has left blocks without sums.
	uncheckedEvery = 3 * 24 * time.Hour
	// doubtedPause gives the operator time to accept an image that was changed on purpose.
	doubtedPause = 10 * time.Minute
	// inquiryPause keeps an inquiry from starting a second scrub beside one that is under way.
	inquiryPause = 5 * time.Second
)

// Schedule holds the facts that decide when a copy begins a scrub.
type Schedule struct {
	Every     time.Duration // 0: never
	Age       time.Duration // since the last scrub ended or, without one, since the copy was first seen; negative after a wrong clock
	Quiet     time.Duration // since the server started, or last took part in a scrub of the volume
	Master    bool
	Begun     bool // a scrub was interrupted
	Doubted   bool // the image was changed while the server was down, or the last scrub must be repeated
	Owed      bool // a resync has relied on the record of changes
	Inquiring bool // see Wear.Inquiring; it needs its scrub even if Every is 0
	Unchecked bool // some blocks have no sum
	Tried     bool // the last scrub left such blocks too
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

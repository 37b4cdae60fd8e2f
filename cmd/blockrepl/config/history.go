package config

import (
	"fmt"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/timeline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// Period is a long duration, written "24h" or "7d". Zero is "off".
type Period time.Duration

// ParseHistory parses how long past states are retained, in the format of Period.String.
func ParseHistory(text string) (Period, error) {
	if text == "off" {
		return 0, nil
	}
	d, err := ParseDays(text)
	if err != nil {
		return 0, fmt.Errorf(`history %q: use hours or days, such as 24h or 7d, or off`, text)
	}
	return Period(d), timeline.CheckHistory(d)
}

// UnmarshalText calls ParseHistory, since history is the only Period in the file.
func (h *Period) UnmarshalText(b []byte) (err error) {
	*h, err = ParseHistory(string(b))
	return err
}

// MarshalText is the inverse of UnmarshalText.
func (h Period) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// String returns "off", or a form such as "24h" or "7d".
func (h Period) String() string {
	const day = Period(24 * time.Hour)
	switch {
	case h == 0:
		return "off"
	case h%day == 0 && h > day:
		return strconv.Itoa(int(h/day)) + "d"
	}
	return term.Duration(h).String()
}

// PeriodOf converts seconds to a Period.
func PeriodOf(seconds int64) Period { return Period(time.Duration(seconds) * time.Second) }

// ParseDays parses a duration such as "12h" or "7d". It returns 0 for "".
func ParseDays(text string) (time.Duration, error) {
	if d, ok := units.ParseDays(text); ok {
		return d, nil
	}
	return 0, term.Usagef("--keep %q: want a time such as 12h or 7d", text)
}

package config

import (
	"fmt"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/timeline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// History is how long a volume's past states are retained, written "24h" or "7d". Zero is "off".
type History time.Duration

// ParseHistory parses the format of History.String.
func ParseHistory(text string) (History, error) {
	if text == "off" {
		return 0, nil
	}
	d, err := ParseDays(text)
	if err != nil {
		return 0, fmt.Errorf(`history %q: use hours or days, such as 24h or 7d, or off`, text)
	}
	return History(d), timeline.CheckHistory(d)
}

// UnmarshalText reads ParseHistory's form.
func (h *History) UnmarshalText(b []byte) (err error) {
	*h, err = ParseHistory(string(b))
	return err
}

// MarshalText is the inverse of UnmarshalText.
func (h History) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// String returns "off", or a form such as "24h" or "7d".
func (h History) String() string {
	const day = History(24 * time.Hour)
	switch {
	case h == 0:
		return "off"
	case h%day == 0 && h > day:
		return strconv.Itoa(int(h/day)) + "d"
	}
	return term.Duration(h).String()
}

// HistoryOf converts seconds to a History.
func HistoryOf(seconds int64) History { return History(time.Duration(seconds) * time.Second) }

// ParseDays parses a duration such as "12h" or "7d". It returns 0 for "".
func ParseDays(text string) (time.Duration, error) {
	if d, ok := units.ParseDays(text); ok {
		return d, nil
	}
	return 0, term.Usagef("--keep %q: want a time such as 12h or 7d", text)
}

package units

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
)

// Day is 24 hours, whatever the calendar says.
const Day = 24 * time.Hour

// ParseKept parses how long something is kept. It takes a second or more, and "" and "unlimited" as 0.
func ParseKept(text string) (time.Duration, error) {
	if err := parse.CheckKept(text); err != nil {
		return 0, err
	}
	if d, ok := parse.Duration(text); ok && d >= time.Second {
		return d, nil
	}
	if text == "" || parse.MeansNoLimit(text) {
		return 0, nil
	}
	return 0, errors.New("want a time such as 12h or 7d")
}

// Unmistakable spells out the minutes of a formatted time that parse.CheckKept would refuse.
func Unmistakable(text string) string {
	if parse.CheckKept(text) != nil {
		return text + "in"
	}
	return text
}

// Period formats a duration as a user would type it: "10m", "24h", "7d". Zero is "off".
func Period(d time.Duration) string {
	switch {
	case d == 0:
		return "off"
	case d%Day == 0 && d > Day:
		return strconv.Itoa(int(d/Day)) + "d"
	}
	return Short(d)
}

// Short formats a time without trailing zero units: "10m", not "10m0s".
func Short(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

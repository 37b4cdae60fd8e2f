package units

import (
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
)

// Day is 24 hours, whatever the calendar says.
const Day = 24 * time.Hour

// ParseDays is like parse.Duration, but rejects a duration below one second, and accepts "" and "unlimited" as 0.
func ParseDays(text string) (time.Duration, bool) {
	if d, ok := parse.Duration(text); ok && d >= time.Second {
		return d, true
	}
	return 0, text == "" || parse.MeansNoLimit(text)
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

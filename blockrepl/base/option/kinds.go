package option

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/schedule"
)

// A kind parses and formats the values of one type of option. A value is an int64, a string, a []string or a bool, as
// in the admin API's requests.
type kind interface {
	// parse converts what a user typed to a value. If the text is valid but probably a mistake, warning completes the
	// sentence "TEXT is read as ...".
	parse(text string) (value any, warning string, err error)
	// format returns the standard spelling of a value. It does not validate: parse rejects the spelling of an invalid
	// value.
	format(value any) string
}

// nameWarning returns a warning if the user gave a tag or label such as "none" or "unlimited", and otherwise "". The
// user probably meant to lift the restriction, but the word would become a name that the servers must have.
func nameWarning(what, text string) string {
	if parse.MeansOff(text) || parse.MeansEndless(text) {
		return "the name of a " + what + " that the servers must have; for no restriction type off"
	}
	return ""
}

type copies struct{}

func (copies) parse(text string) (any, string, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 1 || n > CopiesMax {
		return nil, "", fmt.Errorf("want a number from 1 to %d", CopiesMax)
	}
	return n, "", nil
}

func (copies) format(value any) string { return fmt.Sprint(value) }

// period is the kind of option whose value is a duration in seconds. 0 is off.
type period struct {
	least, most  time.Duration
	example      string
	monthsLikely bool // a few minutes make no sense, so "1m" probably means a month
	zeroMisleads bool // warn about 0, which means never but could be taken for "at once"
	retention    bool // the option says how long data is kept, so "forever" means most, not off
}

var inMinutes = regexp.MustCompile(`^(\d+) *([mM])$`)

func (p period) parse(text string) (any, string, error) {
	d, ok := parse.Duration(strings.ToLower(text)) // "6M" counts as minutes, with the warning below
	switch off := parse.MeansOff(text) || parse.MeansEndless(text) || ok && d == 0; {
	case p.retention && parse.MeansEndless(text):
		return int64(p.most / time.Second), units.Period(p.most) + ", the longest time", nil
	case off && p.zeroMisleads && (ok || text == "0"):
		return int64(0), "off (never), not as at once; the shortest time is " + units.Period(p.least), nil
	case off:
		return int64(0), "", nil
	}
	minutes := inMinutes.FindStringSubmatch(text)
	if !ok || d < p.least || d > p.most {
		err := fmt.Errorf("want a time from %s to %s, such as %s, or off", units.Period(p.least), units.Period(p.most), p.example)
		if minutes != nil && d < p.least {
			err = fmt.Errorf("m means minutes, and a month is 30d; %w", err)
		}
		return nil, "", err
	}
	warning := ""
	if n := int64(d / time.Minute); minutes != nil && n <= 12 && (p.monthsLikely || minutes[2] == "M") {
		plural := map[bool]string{true: "s"}[n > 1]
		warning = fmt.Sprintf("%d minute%s; for %[1]d month%[2]s type %dd", n, plural, 30*n)
	}
	return int64(d / time.Second), warning, nil
}

func (p period) format(value any) string {
	const most = math.MaxInt64 / int64(time.Second)
	d := time.Duration(max(-most, min(value.(int64), most))) * time.Second
	if p.mayBeMonths(d) {
		return units.Unmistakable(units.Period(d))
	}
	return units.Period(d)
}

// mayBeMonths reports whether the option deletes data, and allows as many months as d has minutes.
func (p period) mayBeMonths(d time.Duration) bool {
	return p.retention && d/time.Minute <= p.most/(30*units.Day)
}

// size is the kind of option whose value is a number of bytes.
type size struct{}

func (size) parse(text string) (any, string, error) {
	n, err := units.ParseSize(text)
	if err != nil || n == 0 {
		return nil, "", fmt.Errorf("want a size of at least %s, such as 4GiB", units.Exact(KeepMin))
	}
	return n, "", nil
}

func (size) format(value any) string { return units.Exact(value.(int64)) }

// requests is the kind of option whose value is a limit of requests per second. 0 is off.
type requests struct{}

var (
	grouped = regexp.MustCompile(`^\d{1,3}([,_ ']\d{3})+$`)
	// scaled matches a whole number, or a number with the suffix k or m. A fraction needs a suffix, because 20.000 is
	// twenty thousand in many countries.
	scaled = regexp.MustCompile(`^\+?(?:(\d+)|(\d*\.?\d+) *([km]))$`)
)

func (requests) parse(text string) (any, string, error) {
	number := strings.TrimSpace(strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(text), "/s"), "iops"))
	if parse.MeansOff(number) || parse.MeansEndless(number) {
		return int64(0), "", nil
	}
	if grouped.MatchString(number) {
		number = strings.Join(strings.FieldsFunc(number, func(r rune) bool { return !unicode.IsDigit(r) }), "")
	}
	var n float64
	if m := scaled.FindStringSubmatch(number); m != nil {
		n, _ = strconv.ParseFloat(m[1]+m[2], 64) // no error is possible, because the pattern matched
		n *= map[string]float64{"": 1, "k": 1e3, "m": 1e6}[m[3]]
	}
	if n < iopsMin || n > iopsMax {
		return nil, "", fmt.Errorf("want a number from %d to %d, such as 2000 or 2k, or off", iopsMin, iopsMax)
	}
	return int64(math.Round(n)), "", nil
}

func (requests) format(value any) string {
	if value == int64(0) {
		return Off
	}
	return fmt.Sprint(value)
}

// rate is the kind of option whose value is a limit of bytes per second. 0 is off.
type rate struct{}

var (
	perSecond = regexp.MustCompile(`(?i) */ *s(ec)?$`)
	// inBits matches the spellings that can only mean bits: 1Gbit, 100Mbps, 100 mbit.
	inBits = regexp.MustCompile(`^(.*?[KkMmGgTt]i?)(?:(?i:bits?)|bps)$`)
	// perhapsBits matches 100Mb, which is bits to a network engineer and bytes to ParseSize.
	perhapsBits = regexp.MustCompile(`[KMGT]i?b$`)
)

func (rate) parse(text string) (any, string, error) {
	n, doubt, err := ParseRate(text)
	if err != nil {
		return nil, "", err
	}
	return n, doubt, nil
}

// ParseRate parses a limit of bytes per second, which is 0 if it is off. If the text may also mean bits, doubt says how it was
// read.
func ParseRate(text string) (bytes int64, doubt string, err error) {
	amount := perSecond.ReplaceAllString(text, "")
	if parse.MeansOff(amount) || parse.MeansEndless(amount) {
		return 0, "", nil
	}
	divisor := int64(1)
	if m := inBits.FindStringSubmatch(amount); m != nil {
		amount = m[1] + "B"
		divisor = 8
	}
	n, err := units.ParseSize(strings.TrimSuffix(amount, "ps"))
	n /= divisor
	if err != nil || n != 0 && n < bandwidthMin || n > bandwidthMax {
		return 0, "", fmt.Errorf("want a size per second from %s to %s, such as 100MiB, or off", units.Exact(bandwidthMin), units.Exact(bandwidthMax))
	}
	if perhapsBits.MatchString(amount) {
		return n, fmt.Sprintf("%sB/s (%s/s), in bytes; for bits type %sit", strings.TrimSuffix(amount, "b"), units.Bytes(n), strings.ReplaceAll(amount, " ", "")), nil
	}
	return n, "", nil
}

func (rate) format(value any) string {
	if value == int64(0) {
		return Off
	}
	return units.Exact(value.(int64)) + "/s"
}

// plan is the kind of option whose value is a snapshot schedule, such as hourly:24,daily:7. "" is off.
type plan struct{}

// beforeCount matches the separator between a schedule's period and its count, such as the " = " in "daily = 7".
var beforeCount = regexp.MustCompile(`\s*[:=]\s*`)

func (plan) parse(text string) (any, string, error) {
	if parse.MeansOff(text) {
		return "", "", nil
	}
	if parse.MeansEndless(text) {
		return nil, "", fmt.Errorf("a schedule keeps at most %d snapshots; want one such as hourly:24,daily:365, or off", schedule.KeptMax)
	}
	words := parse.List(beforeCount.ReplaceAllString(strings.ToLower(strings.ReplaceAll(text, ";", ",")), ":"))
	if len(words) == 0 {
		return nil, "", errors.New("want a schedule such as hourly:24,daily:7, or off")
	}
	p, err := schedule.Parse(strings.Join(words, ","))
	return p.String(), "", err
}

func (plan) format(value any) string { return cmp.Or(value.(string), Off) }

// choice is the kind of option whose value is one of the listed words.
type choice []string

func (c choice) parse(text string) (any, string, error) {
	word := strings.ToLower(text)
	if parse.MeansOff(word) {
		word = Off
	}
	if !slices.Contains(c, word) {
		return nil, "", fmt.Errorf("want %s or %s", strings.Join(c[:len(c)-1], ", "), c[len(c)-1])
	}
	return word, "", nil
}

func (choice) format(value any) string { return value.(string) }

type yesNo struct{}

func (yesNo) parse(text string) (any, string, error) {
	switch strings.ToLower(text) {
	case "yes", "y", "true", "t", "on", "1":
		return true, "", nil
	case "no", "n", "false", "f", Off, "0":
		return false, "", nil
	}
	return nil, "", errors.New("want yes or no")
}

func (yesNo) format(value any) string { return map[bool]string{true: "yes", false: "no"}[value.(bool)] }

// servers is the kind of option whose value is an ordered list of server ids. parse does not check the ids, because
// only the server knows the cluster's members.
type servers struct{}

func (servers) parse(text string) (any, string, error) {
	ids := parse.List(text)
	if len(ids) == 0 {
		return nil, "", errors.New("want the ids of servers, such as a,b,c")
	}
	return ids, "", nil
}

func (servers) format(value any) string { return strings.Join(value.([]string), ",") }

// tags is the kind of option whose value is a set of tags. The empty set is off.
type tags struct{}

func (tags) parse(text string) (any, string, error) {
	list := parse.List(text)
	switch {
	case strings.EqualFold(text, Off):
		return []string{}, "", nil
	case len(list) == 0:
		return nil, "", errors.New("want tags such as ssd,fast, or off")
	}
	return slices.Compact(slices.Sorted(slices.Values(list))), nameWarning("tag", text), placement.CheckTags(list)
}

func (tags) format(value any) string { return cmp.Or(strings.Join(value.([]string), ","), Off) }

// placeLabel is the kind of option whose value is a key of the servers' location, such as zone or rack. "" is off.
type placeLabel struct{}

func (placeLabel) parse(text string) (any, string, error) {
	if strings.EqualFold(text, Off) {
		return "", "", nil
	}
	if placement.CheckWord(Apart, text) != nil {
		return nil, "", errors.New("want one label of the servers' place, such as zone, or off")
	}
	return text, nameWarning("label", text), nil
}

func (placeLabel) format(value any) string { return cmp.Or(value.(string), Off) }

// label is the kind of option whose value is free text. "" is off.
type label struct{}

func (label) parse(text string) (any, string, error) {
	if strings.EqualFold(text, Off) {
		return "", "", nil
	}
	if roster.CheckText(roster.KeyLabel, text) != nil {
		return nil, "", fmt.Errorf("want printable text on one line, of at most %d bytes", roster.LabelMax)
	}
	return text, "", nil
}

func (label) format(value any) string { return cmp.Or(value.(string), Off) }

// groupName is the kind of the option "group". "" is off.
type groupName struct{}

func (groupName) parse(text string) (any, string, error) {
	if strings.EqualFold(text, Off) {
		return "", "", nil
	}
	if !client.ValidName(text) {
		return nil, "", errors.New("want a name of 1 to 64 letters, digits, dots, dashes and underscores, or off")
	}
	return text, "", nil
}

func (groupName) format(value any) string { return cmp.Or(value.(string), Off) }

type path struct{}

func (path) parse(text string) (any, string, error) {
	if !filepath.IsAbs(text) {
		return nil, "", errors.New("want an absolute path")
	}
	return text, "", nil
}

func (path) format(value any) string { return value.(string) }

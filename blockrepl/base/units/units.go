// Package units parses and formats sizes and durations, so that the command line and the web pages agree.
package units

import (
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/sizes"
)

// The sizes that an operator may choose for a volume, in bytes.
const (
	VolumeMin = 1 << 20  // below it no file system fits
	VolumeMax = 64 << 40 // the largest size tested
)

const sector = 512 // bytes

// sizeUnits lists the units, longest names first. They are case-insensitive.
var sizeUnits = []struct {
	name  string
	bytes int64
}{
	{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10},
	{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3},
	{"Ti", 1 << 40}, {"Gi", 1 << 30}, {"Mi", 1 << 20}, {"Ki", 1 << 10},
	{"T", 1 << 40}, {"G", 1 << 30}, {"M", 1 << 20}, {"K", 1 << 10}, {"B", 1},
}

// sizeNumber matches the number in front of a size's unit, with at most 19 digits on each side of the point.
var sizeNumber = regexp.MustCompile(`^[0-9]{0,19}(\.[0-9]{1,19})?$`)

// ParseSize parses a size such as 100GiB, 100g or 1.5TB. K to T and KiB to TiB are powers of 1024; kB to TB
// are powers of 1000. Sizes of 1 MiB or more are rounded up to whole sectors, which 0.1T and 100MB are not. A
// number without a unit is an exact byte count.
func ParseSize(s string) (int64, error) {
	number := strings.TrimSpace(s)
	unit := int64(0)
	for _, u := range sizeUnits {
		if n := len(number) - len(u.name); n > 0 && strings.EqualFold(number[n:], u.name) {
			number = strings.TrimSpace(number[:n])
			unit = u.bytes
			break
		}
	}
	if strings.HasPrefix(number, "+") { // to lvextend, "+" means grow by this much; we refuse it
		return 0, fmt.Errorf("size %q: type the whole size, not what is to be added", s)
	}
	whole, fraction, _ := strings.Cut(number, ".")
	n, ok := new(big.Int).SetString(whole+fraction, 10)
	if !ok || !sizeNumber.MatchString(number) || fraction != "" && unit <= 1 {
		return 0, fmt.Errorf("size %q: use a number with a unit, such as \"100GiB\" or \"1.5T\"", s)
	}
	parts := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(len(fraction))), nil)
	n.Mul(n, big.NewInt(max(unit, 1))).Add(n, parts).Sub(n, big.NewInt(1)).Quo(n, parts) // round up to whole bytes
	if !n.IsInt64() || n.Int64() > math.MaxInt64-sector {
		return 0, fmt.Errorf("size %q is too large: at most %s", s, Exact(VolumeMax))
	}
	size := n.Int64()
	if unit > 1 && size >= VolumeMin {
		size = (size + sector - 1) / sector * sector
	}
	return size, nil
}

// Exact returns the shortest exact form of a size: "1GiB", "1000B".
func Exact(s int64) string {
	for _, u := range sizeUnits[:4] {
		if s != 0 && s%u.bytes == 0 {
			return strconv.FormatInt(s/u.bytes, 10) + u.name
		}
	}
	return strconv.FormatInt(s, 10) + "B"
}

// Bytes rounds n for display: "512 B", "1.5 MiB".
func Bytes(n int64) string { return rounded(n, "B", math.RoundToEven) }

// BytesInText is like Bytes, for the text of events: it writes "512 bytes" for "512 B", and rounds halves up.
func BytesInText(n int64) string { return rounded(n, "bytes", math.Round) }

// rounded formats n in the largest binary unit that it fills, with at most one decimal.
func rounded(n int64, smallest string, round func(float64) float64) string {
	if n >= 1<<10 {
		return sizes.Format(n, sizes.KiB, sizes.TiB, round)
	}
	return strconv.FormatInt(n, 10) + " " + smallest
}

// Uptime formats seconds with the two largest units: "3d 2h", "12m 5s".
func Uptime(seconds int64) string {
	const minute, hour, day = 60, 60 * 60, 24 * 60 * 60
	switch {
	case seconds >= day:
		return fmt.Sprintf("%dd %dh", seconds/day, seconds%day/hour)
	case seconds >= hour:
		return fmt.Sprintf("%dh %dm", seconds/hour, seconds%hour/minute)
	case seconds >= minute:
		return fmt.Sprintf("%dm %ds", seconds/minute, seconds%minute)
	}
	return fmt.Sprintf("%ds", seconds)
}

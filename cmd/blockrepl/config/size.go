package config

import (
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// Size is a number of bytes, written "1GiB" in the configuration.
type Size int64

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

// sizeNumber is the number before the unit; its digits are bounded.
var sizeNumber = regexp.MustCompile(`^[0-9]{0,19}(\.[0-9]{1,19})?$`)

// ParseSize parses a size such as 100GiB, 100g or 1.5TB. K to T and KiB to TiB are powers of 1024; kB to TB
// are powers of 1000. Sizes of 1 MiB or more are rounded up to whole sectors, which 0.1T and 100MB are not. A
// number without a unit is an exact byte count.
func ParseSize(s string) (Size, error) {
	number, unit := strings.TrimSpace(s), int64(0)
	for _, u := range sizeUnits {
		if n := len(number) - len(u.name); n > 0 && strings.EqualFold(number[n:], u.name) {
			number, unit = strings.TrimSpace(number[:n]), u.bytes
			break
		}
	}
	if strings.HasPrefix(number, "+") { // lvextend's syntax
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
		return 0, fmt.Errorf("size %q is too large: at most %s", s, maxSize)
	}
	size := Size(n.Int64())
	if unit > 1 && size >= minSize {
		size = size.Sectors() * sector
	}
	return size, nil
}

// Sectors returns s in 512-byte sectors, rounded up.
func (s Size) Sectors() Size { return (s + sector - 1) / sector }

// UnmarshalTOML takes "1GiB" or a number of bytes.
func (s *Size) UnmarshalTOML(v any) error {
	var err error
	switch v := v.(type) {
	case string:
		*s, err = ParseSize(v)
	case int64:
		*s, err = ParseSize(strconv.FormatInt(v, 10))
	default:
		err = fmt.Errorf("size %v: use a text such as \"1GiB\", or a number of bytes", v)
	}
	return err
}

// String returns the shortest exact form: "1GiB", "1000B".
func (s Size) String() string {
	for _, u := range sizeUnits[:4] {
		if s != 0 && int64(s)%u.bytes == 0 {
			return strconv.FormatInt(int64(s)/u.bytes, 10) + u.name
		}
	}
	return strconv.FormatInt(int64(s), 10) + "B"
}

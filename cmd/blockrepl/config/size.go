package config

import (
	"fmt"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
)

// Size is a number of bytes, written "1GiB" in the configuration.
type Size int64

// ParseSize parses a size such as 100GiB; see [units.ParseSize].
func ParseSize(s string) (Size, error) {
	n, err := units.ParseSize(s)
	return Size(n), err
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
func (s Size) String() string { return units.Exact(int64(s)) }

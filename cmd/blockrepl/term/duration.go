package term

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
)

// Duration is a time.Duration, written "2s" in the configuration.
type Duration time.Duration

var errDuration = errors.New(`use a number with ms, s, m or h, such as "2s", "500ms" or "1m"`)

// ParseDuration parses the format of time.ParseDuration. A number without a unit is ambiguous and is
// rejected.
func ParseDuration(s string) (Duration, error) {
	d, err := time.ParseDuration(s)
	if err != nil {
		return 0, fmt.Errorf("duration %q: %w", s, errDuration)
	}
	return Duration(d), nil
}

// UnmarshalText implements encoding.TextUnmarshaler. The TOML decoder also passes numbers as text.
func (d *Duration) UnmarshalText(b []byte) (err error) {
	*d, err = ParseDuration(string(b))
	return err
}

// MarshalText is the inverse of UnmarshalText.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// String omits trailing zero units: "10m" instead of "10m0s".
func (d Duration) String() string {
	return units.Short(time.Duration(d))
}

// DurationFlag is a cli.DurationFlag whose errors describe the accepted format instead of "parse error".
type DurationFlag struct{ cli.DurationFlag }

// Apply adds the option to set, with the environment's value over the default.
func (f *DurationFlag) Apply(set *flag.FlagSet) error {
	for _, name := range f.EnvVars {
		if text := os.Getenv(name); text != "" {
			if _, err := ParseDuration(text); err != nil {
				return fmt.Errorf("%s in the environment: %w", name, err)
			}
		}
	}
	if err := f.DurationFlag.Apply(set); err != nil {
		return err
	}
	for _, name := range f.Names() {
		option := set.Lookup(name)
		option.Value = durationValue{option.Value}
	}
	return nil
}

// durationValue wraps the flag.Value of a duration, and replaces its parse error with errDuration.
type durationValue struct{ flag.Value }

// Set implements flag.Value.
func (v durationValue) Set(s string) error {
	if v.Value.Set(s) != nil {
		return errDuration // package flag adds the flag's name and value
	}
	return nil
}

package term

import (
	"flag"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
)

// Duration is a time.Duration, written "2s" in the configuration.
type Duration = units.Duration

// DurationFlag is a cli.DurationFlag whose errors describe the accepted format instead of "parse error".
type DurationFlag struct{ cli.DurationFlag }

// Apply adds the option to set, with the environment's value over the default.
func (f *DurationFlag) Apply(set *flag.FlagSet) error {
	for _, name := range f.EnvVars {
		if text := os.Getenv(name); text != "" {
			if err := new(Duration).UnmarshalText([]byte(text)); err != nil {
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

// durationValue wraps the flag.Value of a duration, and replaces its parse error with units.ErrDuration.
type durationValue struct{ flag.Value }

// Set implements flag.Value.
func (v durationValue) Set(s string) error {
	if v.Value.Set(s) != nil {
		return units.ErrDuration // package flag adds the flag's name and value
	}
	return nil
}

package cmdline

import (
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
)

// DurationFlag is a cli.DurationFlag that reads what a units.Duration reads, and whose errors describe that format.
type DurationFlag struct{ cli.DurationFlag }

// Apply adds the option to set, with the environment's value over the default.
func (f *DurationFlag) Apply(set *flag.FlagSet) error {
	value := units.Duration(f.Value)
	for _, name := range f.EnvVars {
		if text := os.Getenv(name); text != "" {
			if err := value.UnmarshalText([]byte(text)); err != nil {
				return fmt.Errorf("%s in the environment: %w", name, err)
			}
			f.HasBeenSet = true
			break
		}
	}
	for _, name := range f.Names() {
		set.Var(&durationValue{value}, name, f.Usage)
	}
	return nil
}

// durationValue is the value of a DurationFlag. Package cli reads it back from its String.
type durationValue struct{ units.Duration }

// Set implements flag.Value.
func (v *durationValue) Set(s string) error {
	if v.UnmarshalText([]byte(s)) != nil {
		return units.ErrDuration // package flag adds the flag's name and value
	}
	return nil
}

// Get implements flag.Getter.
func (v *durationValue) Get() any { return time.Duration(v.Duration) }

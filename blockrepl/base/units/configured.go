package units

import (
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
)

// Duration is a time.Duration, written "2s" in the configuration.
type Duration time.Duration

// ErrDuration says how a Duration is written.
var ErrDuration = errors.New(`use a number with ms, s, m, h or d, such as "2s", "500ms" or "7d"`)

// UnmarshalText parses the format of parse.Duration. It rejects a number without a unit, which is ambiguous. The
// TOML decoder also passes numbers as text.
func (d *Duration) UnmarshalText(text []byte) error {
	parsed, ok := parse.Duration(string(text))
	if !ok {
		return fmt.Errorf("duration %q: %w", text, ErrDuration)
	}
	*d = Duration(parsed)
	return nil
}

// MarshalText is the inverse of UnmarshalText.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// String omits trailing zero units: "10m" instead of "10m0s".
func (d Duration) String() string { return Short(time.Duration(d)) }

// Retention is a Duration for which something is kept. 0 keeps it for ever.
type Retention Duration

// UnmarshalText is like that of Duration, and also takes "unlimited" and "off".
func (r *Retention) UnmarshalText(text []byte) error {
	if parse.MeansNoLimit(string(text)) {
		*r = 0
		return nil
	}
	return (*Duration)(r).UnmarshalText(text)
}

// MarshalText is the inverse of UnmarshalText. Like that of Duration, it writes neither words nor days.
func (r Retention) MarshalText() ([]byte, error) { return Duration(r).MarshalText() }

// String is like that of Duration.
func (r Retention) String() string { return Duration(r).String() }

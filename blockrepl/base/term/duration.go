package term

import "github.com/blockrepl/blockrepl/blockrepl/base/units"

// Duration is a time.Duration, written "2s" in the configuration.
type Duration = units.Duration

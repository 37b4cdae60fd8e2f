//go:build !race

package bubble

import (
	"math"
	"time"
)

const (
	// coverSeeds is the most seeds that TestCoverage plays.
	coverSeeds = 250

	schedulesMax time.Duration = math.MaxInt64
)

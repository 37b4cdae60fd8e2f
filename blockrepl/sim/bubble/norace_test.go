//go:build !race

package bubble

import (
	"math"
	"os"
	"runtime"
	"testing"
	"time"
)

// TestMain runs the bubbles on one thread. Their goroutines mostly hand work to each other, so a second
// thread only adds wake-ups, half as much CPU again. The race detector's build keeps all threads.
func TestMain(m *testing.M) {
	if exact || os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
	m.Run()
}

const (
	// coverSeeds is the most seeds that TestCoverage plays.
	coverSeeds = 250

	schedulesMax time.Duration = math.MaxInt64
)

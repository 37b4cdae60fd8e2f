//go:build !race

package bubble

import (
	"os"
	"runtime"
	"testing"
)

// TestMain runs the bubbles on one thread. Their goroutines mostly hand work to each other, so a second
// thread only adds wake-ups, half as much CPU again. The race detector's build keeps all threads.
func TestMain(m *testing.M) {
	if exact || os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
	m.Run()
	printExemptions()
}

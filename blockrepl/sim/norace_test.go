//go:build !race

package sim

// coverSeeds bounds the fixed seeds of TestCoverage, and freshSeconds the default duration of
// TestSchedules.
const coverSeeds, freshSeconds = 4000, 10

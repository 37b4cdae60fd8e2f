//go:build !race

package sim

// coverSeeds is the number of fixed seeds in TestCoverage, and freshSeconds the default duration of
// TestSchedules.
const coverSeeds, freshSeconds = 4000, 10

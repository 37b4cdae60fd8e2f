package bubble

// Command replay replaces this file.

// exact reports whether the runtime makes the same choices in each run of a seed.
const exact = false

// seedRuntime makes the runtime's choices for the calling goroutine, and for those that it starts, follow from seed.
func seedRuntime(uint64) {}

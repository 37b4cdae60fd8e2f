//go:build race

package rawsock

// race turns raw calls off: the race detector sees that a write precedes its read only in ordinary ones.
const race = true

package main

import _ "embed"

// These variables hold the source files that the overlay adds to the standard library and to package bubble.
var (
	//go:embed runtime.go.txt
	runtimeSource string
	//go:embed maps.go.txt
	mapsSource string
	//go:embed bubble.go.txt
	bubbleSource string
)

// An edit replaces the text old with new in a file of the standard library. old must occur exactly times times.
type edit struct {
	file     string
	times    int
	old, new string
}

const (
	hasher = "typ.Hasher("
	hash   = "replayHash(typ, "

	// The functions for keys of 32 and 64 bits and for strings compute the hash themselves, and must agree with replayHash.
	inlineHash = "if memHashAESImplemented && UseAeshash {"
	orAddress  = "if replayIsAddress(typ.Key) {\nhash = 0\n} else " + inlineHash
)

// edits make the standard library call the deterministic code in the files that the overlay adds. They fit Go 1.27.
var edits = []edit{
	{"runtime/runtime2.go", 1, "\tbubble  *synctestBubble\n", "\tbubble  *synctestBubble\n\treplay replayG\n"},
	{"runtime/synctest.go", 1, "type synctestBubble struct {\n", "type synctestBubble struct {\n\treplay replayBubble\n"},

	// These edits run the goroutines of a synctest bubble one at a time, in a repeatable order.
	{"runtime/synctest.go", 1, "\tgp.bubble = bubble\n", "\tgp.bubble = bubble\n\treplayBegin(gp)\n"},
	{"runtime/synctest.go", 1, "runqput(pp, bubble.main, true)", "replayPut(pp, bubble.main, true)"},
	{"runtime/proc.go", 1, "runqput(pp, newg, true)", "replayPut(pp, newg, true)"},
	{"runtime/proc.go", 1, "\trunqput(mp.p.ptr(), gp, next)\n", "\treplayPut(mp.p.ptr(), gp, next)\n"},
	{"runtime/proc.go", 1, "\tif bubble != nil {\n\t\tbubble.decActive()\n\t}\n\n\tschedule()", "\tif bubble != nil {\n\t\treplayPark(gp, bubble)\n\t}\n\n\tschedule()"},
	{"runtime/proc.go", 1, "\tgdestroy(gp)\n\tschedule()", "\tbubble := gp.bubble\n\tgdestroy(gp)\n\treplayPass(bubble)\n\tschedule()"},
	{"runtime/proc.go", 1, "\tcheckTimeouts()\n\tmcall(gosched_m)", "\tcheckTimeouts()\n\tmcall(replayYield)"},
	{"internal/sync/mutex.go", 1, "starvationThresholdNs = 1e6", "starvationThresholdNs = 1 << 62"},

	// These edits let virtual time pass while a goroutine waits for a mutex of pebble or of the product.
	{"runtime/sema.go", 1, "skipframes, waitReasonSyncMutexLock)", "skipframes, replayMutexWait(waitReasonSyncMutexLock))"},
	{"runtime/sema.go", 1, "skipframes, waitReasonSyncRWMutexRLock)", "skipframes, replayMutexWait(waitReasonSyncRWMutexRLock))"},
	{"runtime/sema.go", 1, "skipframes, waitReasonSyncRWMutexLock)", "skipframes, replayMutexWait(waitReasonSyncRWMutexLock))"},

	// These edits give each goroutine its own seeded random generator.
	{"runtime/proc.go", 1, "\t\tnewg.bubble = callergp.bubble\n", "\t\tnewg.bubble = callergp.bubble\n\t\treplayInherit(newg, callergp, parked)\n"},
	{"runtime/select.go", 1, "cheaprandn(uint32(norder + 1))", "uint32(replayRand() % uint64(norder+1))"},
	// A timer draws the random number that breaks ties when the timer is made, because a select arms its timers in the
	// order of their addresses.
	{"runtime/time.go", 2, "t.isFake = true\n", "t.isFake, t.rand = true, uint32(replayRand())\n"},
	// A timer draws no new random number when it returns to the heap, because the garbage collector decides whether a
	// stopped timer has left the heap.
	{"runtime/time.go", 1, "t.rand = cheaprand()", ""},
	{"runtime/time.go", 1, "tw.timer.rand < other.timer.rand", "replayRank(tw) < replayRank(other)"},
	{"runtime/time.go", 1, "\t\tgp.bubble = bubble\n", "\t\tgp.bubble = bubble\n\t\tgp.replay.rand = uint64(t.rand) ^ uint64(now)\n"},
	{"math/rand/rand.go", 1, "runtime_rand runtime.rand\n", "runtime_rand runtime.replayRand\n"},
	{"math/rand/v2/rand.go", 1, "runtime_rand runtime.rand\n", "runtime_rand runtime.replayRand\n"},
	{"crypto/internal/sysrand/rand.go", 1, "func Read(b []byte) {\n", "func Read(b []byte) {\n\tif replayRead(b) {\n\t\treturn\n\t}\n"},
	{"crypto/internal/sysrand/rand.go", 1, "func fatal(string)\n", "func fatal(string)\n\n//go:linkname replayRead runtime.replayRead\n//go:noescape\nfunc replayRead([]byte) bool\n"},

	// Each sync.Pool is emptied when a bubble begins, and not by the garbage collector, because a miss in a pool may
	// make a timer or draw a random number.
	{"runtime/mgc.go", 1, "\tif poolcleanup != nil {\n", "\tif poolcleanup != nil && !replayOwnsPools {\n"},

	// These edits make the iteration order of maps follow from the seed.
	{"internal/runtime/maps/runtime_alg.go", 1, "uintptr(bootstrapRand())", "uintptr(replayKey(i))"},
	{"internal/runtime/maps/runtime_alg.go", 1, "key[i] = bootstrapRand()", "key[i] = replayKey(i)"},
	{"runtime/rand.go", 1, "func maps_rand() uint64 {\n\treturn rand()", "func maps_rand() uint64 {\n\treturn replayMapRand()"},
	{"internal/runtime/maps/map.go", 5, hasher, hash},
	{"internal/runtime/maps/runtime.go", 2, hasher, hash},
	{"internal/runtime/maps/runtime_fast32.go", 3, inlineHash, orAddress},
	{"internal/runtime/maps/runtime_fast32.go", 6, "m.seed", "0"},
	{"internal/runtime/maps/runtime_fast64.go", 3, inlineHash, orAddress},
	{"internal/runtime/maps/runtime_fast64.go", 6, "m.seed", "0"},
	{"internal/runtime/maps/runtime_faststr.go", 6, "m.seed", "0"},
	{"internal/runtime/maps/table.go", 4, hasher, hash},
	{"internal/runtime/maps/table.go", 1, "const maxTableCapacity = 1024", "const maxTableCapacity = 8192"},
	{"internal/runtime/maps/table.go", 1, "\tt.split(typ, m)\n", "\treplayMaySplit(typ)\n\tt.split(typ, m)\n"},
}

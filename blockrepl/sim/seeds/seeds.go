// Package seeds hands random tests their seeds. They are the same in every run, so that a test which begins to fail
// points at a change. The variable BLOCKREPL_SEED chooses others, and `make search` sets it.
package seeds

import (
	"fmt"
	"hash/fnv"
	"os"
	"sync"
	"testing"
)

// Variable is the environment variable that selects the tests' seeds. It may hold any text, and each text gives
// different seeds.
const Variable = "BLOCKREPL_SEED"

var (
	mu    sync.Mutex
	drawn = map[string]int{} // counts the seeds handed out, by test name
)

// Next returns a test's next seed, which is never zero. The seed does not depend on which other tests run. With -count,
// each run of a test gets new seeds.
func Next(t testing.TB) uint64 {
	mu.Lock()
	defer mu.Unlock()
	drawn[t.Name()]++
	h := fnv.New64a()
	fmt.Fprintln(h, drawn[t.Name()], os.Getenv(Variable), t.Name())
	return h.Sum64()>>1 + 1
}

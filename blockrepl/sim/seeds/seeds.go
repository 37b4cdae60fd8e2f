// Package seeds hands random tests their seeds. They are the same in every run, so that a test which begins to fail
// points at a change. The variable BLOCKREPL_SEED chooses others, and `make campaign` sets it.
package seeds

import (
	"fmt"
	"hash/fnv"
	"os"
	"sync"
	"testing"
)

// Variable may hold any text. Each leads to other seeds.
const Variable = "BLOCKREPL_SEED"

var (
	mu    sync.Mutex
	drawn = map[string]int{} // by test
)

// Next returns a test's next seed, which is never zero. It does not depend on the other tests that run. With -count,
// each run of a test gets further ones.
func Next(t testing.TB) uint64 {
	mu.Lock()
	defer mu.Unlock()
	drawn[t.Name()]++
	h := fnv.New64a()
	fmt.Fprintln(h, drawn[t.Name()], os.Getenv(Variable), t.Name())
	return h.Sum64()>>1 + 1
}

package bubble

import (
	"flag"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"
)

var (
	oneSeed  = flag.Uint64("seed", 0, "the seed to play first")
	fresh    = flag.Bool("fresh", false, "draw the first seed, instead of starting at 1")
	tracesTo = flag.String("traces", "", "write the whole trace of each run, with its traffic, to this directory, as TEST.SEED")
	replays  = flag.Int("replays", 5, "how many plans of the profile writers TestSeedsReplay plays twice; of the profile all, one more for each 20")
	live     = flag.Bool("live", false, "print what happens when it happens, for a plan that hangs")
	showAll  = flag.Bool("whole", false, "a failure shows all that happened")
)

// seedOf returns a test's first seed. It is fixed by default, so that a test which begins to fail points at a change.
func seedOf() uint64 {
	switch {
	case *oneSeed != 0:
		return *oneSeed
	case *fresh:
		return rand.Uint64()
	}
	return 1
}

// generator returns the generator of one named thing in a run, such as a connection.
func generator(seed uint64, name string) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(name))
	return rand.New(rand.NewPCG(seed, h.Sum64()))
}

// replayCommand returns the command that plays a test again from a seed.
func replayCommand(test string, seed uint64) string {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
	return fmt.Sprintf("go run ./blockrepl/sim/replay -run '%s' -seed %d", pattern, seed)
}

// fixedPath returns a path of dir that is the same in every run. Servers send the paths of their certificates.
func fixedPath(t *testing.T, dir string) (path string, release func()) {
	const descriptor = 1000
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, descriptor)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint("/proc/self/fd/", fd), func() { unix.Close(fd) }
}

// traceDelivery adds a segment of the network to the trace.
func (w *world) traceDelivery(half string, data []byte) {
	w.tracef("net: %s %d bytes, sum %08x", half, len(data), crc32.ChecksumIEEE(data))
}

// address matches a printed pointer, which differs from run to run.
var address = regexp.MustCompile(`0x[0-9a-f]{9,12}\b`)

// saveTrace writes a run's trace to its file in the directory of -traces.
func (w *world) saveTrace(t *testing.T) {
	name := fmt.Sprintf("%s.%d", strings.ReplaceAll(t.Name(), "/", "."), w.seed)
	text := strings.Join(w.trace, "\n") + "\n"
	if err := os.WriteFile(filepath.Join(*tracesTo, name), []byte(address.ReplaceAllString(text, "0x…")), 0o644); err != nil {
		t.Error(err)
	}
}

// Two processes play the same seeds. The second differs in all that must not matter: its addresses, the
// rhythm of its garbage collector, and the tests that it has run before.
func TestSeedsReplay(t *testing.T) {
	if !exact {
		t.Skip("needs the edited runtime: go run ./blockrepl/sim/replay")
	}
	plans := 1 + *replays/20
	seed := fmt.Sprint("-seed=", seedOf()+coverSeeds) // TestFleet has played the earlier ones
	first, second := map[string][]string{}, map[string][]string{}
	for profile, n := range map[string]int{"writers": *replays, "all": plans} {
		args := []string{"-test.run=^TestFleet$/^" + profile + "$", seed, fmt.Sprint("-fleets=", n), "-shorten=false"}
		maps.Copy(first, traces(t, "GOGC=400", args...))
		args[0] = "-test.run=^TestCutOffServerCannotKnowASnapshot$|" + strings.TrimPrefix(args[0], "-test.run=")
		maps.Copy(second, traces(t, "GOGC=250", args...))
	}
	maps.DeleteFunc(second, func(name string, _ []string) bool { return !strings.HasPrefix(name, "TestFleet") })
	if want := *replays + plans; len(first) != want || len(second) != want {
		t.Fatalf("got %d and %d traces, want %d", len(first), len(second), want)
	}
	for name, a := range first {
		if b := second[name]; !slices.Equal(a, b) {
			i := 0
			for i < min(len(a), len(b))-1 && a[i] == b[i] {
				i++
			}
			t.Errorf("%s differs from line %d on:\n%s\n%s", name, i+1, a[i], b[i])
		}
	}
}

// Without the runtime's edit for mutexes, this test hangs.
func TestTimePassesWhilePebbleChangesItsLogOnASlowDisk(t *testing.T) {
	if !exact {
		t.Skip("needs the edited runtime: go run ./blockrepl/sim/replay")
	}
	synctest.Test(t, func(t *testing.T) {
		slow := errorfs.InjectorFunc(func(op errorfs.Op) error {
			if isSync(op.Kind) && mayWait(op.Path) && !closingWAL() {
				time.Sleep(time.Second)
			}
			return nil
		})
		db, err := pebble.Open("", &pebble.Options{FS: errorfs.Wrap(vfs.NewMem(), slow)})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		var calls sync.WaitGroup
		defer calls.Wait()
		// Each call begins once the calls before it are blocked.
		begin := func(call func() error) {
			calls.Go(func() {
				if err := call(); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		began := time.Now()
		begin(func() error { return db.Set([]byte("a"), nil, pebble.Sync) })
		begin(db.Flush)
		if err := db.Set([]byte("b"), nil, pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		if waited := time.Since(began); waited < time.Second {
			t.Errorf("the write has waited %v, want it to wait for the sync of the old log", waited)
		}
	})
}

// traces runs tests in a process of their own, and returns the lines of each run's trace.
func traces(t *testing.T, env string, args ...string) map[string][]string {
	t.Helper()
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), os.Args[0], append(args, "-traces="+dir)...)
	cmd.Env = append(os.Environ(), env)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string][]string{}
	for _, f := range files {
		b, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err != nil {
			t.Fatal(err)
		}
		all[f.Name()] = strings.Split(strings.TrimSpace(string(b)), "\n")
	}
	return all
}

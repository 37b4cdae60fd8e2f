package journal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// contentsOf reads and verifies everything in a log.
func contentsOf(t *testing.T, l *Log) []any {
	t.Helper()
	report, err := l.Verify(t.Context(), nil)
	noError(t, errors.Join(err, report.Err()))
	meta, err := l.MetaAll()
	noError(t, err)
	quarantines, err := l.Quarantines()
	noError(t, err)
	return []any{l.Begin(), l.Last(), l.Bytes(), report, meta, quarantines}
}

func checkSameLog(t *testing.T, copied, source *Log) {
	t.Helper()
	if got, want := contentsOf(t, copied), contentsOf(t, source); !reflect.DeepEqual(got, want) {
		t.Fatalf("the copy has\n%v, want\n%v", got, want)
	}
}

func changeAtRandom(l *Log, rng *rand.Rand, pack bool) error {
	at, err := l.Position(l.Begin().Seq + record.Seq(rng.IntN(int(l.Last().Seq-l.Begin().Seq)+1)))
	if err != nil {
		return err
	}
	var b Batch
	switch n := rng.IntN(24); {
	case n < 2:
		return l.Trim(at.Seq)
	case n < 4:
		b.Cut = &Cut{After: at}
	case n < 7 && !pack:
		b.Cut = &Cut{After: at, Quarantine: fmt.Sprint(n)}
		if err := l.DropQuarantine(b.Cut.Quarantine); err != nil && !errors.Is(err, ErrNoQuarantine) {
			return err
		}
	case n == 7:
		b.Reset = &record.Pos{Seq: 1 + record.Seq(rng.IntN(50)), Sum: rng.Uint64()}
	case n == 8:
		b.Meta = []MetaOp{{fmt.Sprint(rng.IntN(3)), make([]byte, rng.IntN(3))}}
	default:
		b.Records = chainOf(l.v, l.Last(), 1+rng.IntN(8), 100+rng.IntN(3000), 1+rng.Uint64N(1000))
		b.Pack = pack && n%4 == 0
	}
	return await(l.Write(b))
}

func TestCopyFollowsItsSourceAndOutlivesAPowerCut(t *testing.T) {
	const stepBytes, recordMax = 5000, 3100 + record.HeaderSize
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			open := func(fs vfs.FS) *Journal {
				o := options(t, fs)
				o.LargeBytes = 1500
				return mustOpen(t, o)
			}
			fs := vfs.NewCrashableMem()
			from := mustLog(t, open(vfs.NewMem()), vol1)
			c, err := open(fs).BeginCopy(from)
			noError(t, err)
			rng := rand.New(rand.NewPCG(seed, 0))
			pack := seed%2 == 0
			for i := range 60 {
				changed := make(chan error)
				go func() { changed <- errors.Join(changeAtRandom(from, rng, pack), changeAtRandom(from, rng, pack)) }()
				copied, _, err := c.Step(stepBytes)
				noError(t, errors.Join(err, <-changed))
				if copied > stepBytes+recordMax {
					t.Fatalf("a step copied %d bytes", copied)
				}
				if i%20 == 19 {
					_, err := c.Finish()
					noError(t, err)
					checkSameLog(t, mustLog(t, open(fs.CrashClone(vfs.CrashCloneCfg{})), vol1), from)
				}
			}
		})
	}
}

func TestHalfCopyKeepsTheTargetsMetaAndCanBeRemoved(t *testing.T) {
	from := mustLog(t, mustOpen(t, options(t, vfs.NewMem())), vol1)
	recs := chain(vol1, record.Pos{}, 30, 1000)
	mustWrite(t, from, Batch{Records: recs[:10], Meta: []MetaOp{{"new", []byte{1}}}})
	mustWrite(t, from, Batch{Cut: &Cut{After: recs[4].Pos(), Quarantine: "q"}, Records: recs[5:10]})
	mustWrite(t, from, Batch{Records: recs[10:], Pack: true})
	for steps := range 12 {
		fs := vfs.NewCrashableMem()
		j := mustOpen(t, options(t, fs))
		mustWrite(t, mustLog(t, j, vol1), Batch{Meta: []MetaOp{{"old", []byte{2}}}})
		before := contentsOf(t, mustLog(t, j, vol1))
		c, err := j.BeginCopy(from)
		noError(t, err)
		want := bytesOf(recs) + bytesOf(recs[5:10])
		for range steps {
			copied, left, err := c.Step(3000)
			if want -= copied; err != nil || left != want {
				t.Fatalf("%d bytes are left, %v; want %d", left, err, want)
			}
		}
		half := mustLog(t, mustOpen(t, options(t, fs.CrashClone(vfs.CrashCloneCfg{}))), vol1)
		noError(t, half.Clear())
		if got := contentsOf(t, half); !reflect.DeepEqual(got, before) {
			t.Fatalf("after %d steps and Clear the log has %v, want %v", steps, got, before)
		}
		to, err := c.Finish()
		noError(t, err)
		checkSameLog(t, to, from)
		if got := to.lastUnpacked(); got != 10 {
			t.Fatalf("records are packed after %d, want 10", got)
		}
	}
}

func TestCopyStopsAtDamageUnlessThatIsQuarantined(t *testing.T) {
	from := mustLog(t, mustOpen(t, options(t, vfs.NewMem())), vol1)
	recs := chain(vol1, record.Pos{}, 10, 1000)
	mustWrite(t, from, Batch{Records: recs})
	noError(t, dbOf(from.j).Set(recordKey(vol1, 1, 8), []byte("damage"), nil))
	c, err := mustOpen(t, options(t, vfs.NewMem())).BeginCopy(from)
	noError(t, err)
	if _, err := c.Finish(); !errors.Is(err, record.ErrCorrupt) {
		t.Fatalf("Finish: %v, want ErrCorrupt", err)
	}
	mustWrite(t, from, Batch{Cut: &Cut{After: recs[4].Pos(), Quarantine: "q"}})
	to, err := c.Finish()
	noError(t, err)
	if got, err := to.Verify(t.Context(), nil); err != nil || got.Records != 5 || got.Quarantined != 2 {
		t.Errorf("Verify: %+v, %v; want 5 records, and 2 in quarantine", got, err)
	}
}

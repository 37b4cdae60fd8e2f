package server

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/archiver"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

var (
	archiveHistories = flag.Int("archive-histories", 4, "number of histories in TestArchiveHistories")
	archiveSeed      = flag.Uint64("archive-seed", 0, "seed of its first history; 0 picks one")
)

// TestArchiveHistories runs three servers against a faulty store, and kills and replaces them. It checks that
//
//   - a restore returns the volume byte for byte, or fails;
//   - every number that a status called present stays restorable, unless it expired or the store lost objects;
//   - every number that `archive list` offers is restorable, unless `archive verify` reports damage;
//   - servers notice lost objects without an operator, and repair the newest state once the store works.
//
// A seed fixes the steps but not the order of goroutines, so a failure may need -count to recur.
func TestArchiveHistories(t *testing.T) {
	first := *archiveSeed
	if first == 0 {
		first = rand.Uint64N(1e12) + 1
	}
	if testing.Short() {
		*archiveHistories = min(*archiveHistories, 1)
	}
	for n := range uint64(*archiveHistories) {
		t.Run(fmt.Sprint(first+n), func(t *testing.T) {
			t.Logf("to repeat: -archive-histories 1 -archive-seed %d", first+n)
			synctest.Test(t, func(t *testing.T) { newArchiveHistory(t, first+n).play() })
		})
	}
}

// historyAudit replaces the hour between two audits.
const historyAudit = 2 * time.Minute

// archiveHistory is a cluster, its store, and a model of the volume.
type archiveHistory struct {
	*cluster
	r      *rand.Rand
	disks  []*vfs.MemFS
	bucket *simBucket
	opt    archiver.Options
	uuid   record.VolumeID

	writes  []modelWrite // ascending
	claims  []archiveClaim
	noticed int // the store's losses that all servers have had time to notice
}

type modelWrite struct {
	seq  record.Seq
	off  int64
	data []byte
}

// archiveClaim is a number that a status called restorable.
type archiveClaim struct {
	seq     record.Seq
	time    time.Time // of the record
	noticed int       // archiveHistory.noticed at the time: only later losses excuse a failed restore
}

func oneOf[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

func newArchiveHistory(t *testing.T, seed uint64) *archiveHistory {
	r := rand.New(rand.NewPCG(seed, 0))
	h := &archiveHistory{r: r}
	h.bucket = &simBucket{versioned: r.IntN(3) > 0, unconditional: r.IntN(4) == 0, logf: h.logf,
		r: rand.New(rand.NewPCG(seed, 1)), objects: map[string]simObject{}}
	h.opt = archiver.Options{Bases: oneOf(r, 2*time.Minute, 5*time.Minute, archiver.DefaultBases), Audit: historyAudit,
		Key: oneOf(r, nil, noise(r, archive.KeyBytes)), Keep: archive.Keep{Age: oneOf(r, 0, time.Minute, 5*time.Minute)}}
	h.cluster, h.disks = memCluster(t, 3, func(o *Options) {
		opt := h.opt
		opt.Store = archive.WithRetries(simStore{h.bucket, int(o.ID[0] - 'a')}, 5*time.Second, nil)
		o.Archive, o.Rand, o.RingBytes = &opt, rand.Uint64, 64<<10
		o.PeerTimeout = 20 * time.Second // heartbeats dominate the cost of virtual time
	})
	h.volume.OnDegraded, h.volume.Keep = roster.Majority, oneOf[int64](r, 64<<10, 64<<20)
	h.volume.Size = oneOf[int64](r, 256<<10, 256<<10, 256<<10, archive.ChunkBytes+128<<10)
	h.logf("versioned %v, unconditional %v, bases %v, keep %v", h.bucket.versioned, h.bucket.unconditional, h.opt.Bases, h.opt.Keep.Age)
	t.Cleanup(func() {
		for i := range h.servers {
			h.kill(i)
		}
		time.Sleep(simDelayMax) // delayed writes must not outlive the test
	})
	h.start(0, 1, 2)
	h.awaitInSync()
	h.uuid = *h.vol(0).published.uuid.Load()
	return h
}

func (h *archiveHistory) logf(format string, args ...any) {
	h.t.Log(time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

func (h *archiveHistory) play() {
	r := h.r
	lossy := r.IntN(2) == 0
	h.write()
	for range 40 {
		switch n := r.IntN(20); {
		case n < 5:
			h.changeFaults()
		case n < 8:
			h.killOrRestart()
		case n < 10 && lossy:
			h.bucket.lose(oneOf(r, "heads/", "records/", "records/", "bases/", "chunks/", "/"), func(names []string) []string {
				i := r.IntN(len(names))
				return oneOf(r, names[i:i+1], names[len(names)-1:], names[:i+1], names)
			})
		default:
			h.write()
		}
		time.Sleep(time.Duration(r.Int64N(int64(oneOf(r, time.Second, 15*time.Second, time.Minute)))))
		h.check()
	}
	if r.IntN(2) == 0 { // no base can hide a loss, so the status has to report it
		h.settle(storeFaults{noChunks: true})
	}
	h.settle(storeFaults{})
	h.awaitArchived()
	h.write()
	h.awaitArchived()
}

func (h *archiveHistory) changeFaults() {
	r := h.r
	f := oneOf(r, storeFaults{}, storeFaults{}, storeFaults{refuse: 100}, storeFaults{hang: 100}, storeFaults{noChunks: true},
		storeFaults{slow: 25 * time.Second}, storeFaults{listLag: 30 * time.Second}, storeFaults{repeat: 100}, storeFaults{hang: 25}, storeFaults{noReply: 60},
		storeFaults{slow: 3 * time.Second, listLag: 5 * time.Second, refuse: 10, noReply: 10, hang: 5, repeat: 20})
	servers := oneOf(r, []int{0, 1, 2}, []int{r.IntN(3)})
	h.logf("faults of servers %v: %+v", servers, f)
	h.bucket.setFaults(f, servers...)
}

// killOrRestart starts the dead server, possibly with an empty disk, or kills one if all run.
func (h *archiveHistory) killOrRestart() {
	if i := slices.Index(h.servers, nil); i >= 0 {
		if h.r.IntN(2) == 0 {
			h.logf("%c is replaced", 'a'+i)
			h.disks[i] = vfs.NewCrashableMem()
		}
		h.logf("%c starts", 'a'+i)
		h.start(i)
	} else {
		i = h.r.IntN(3)
		h.logf("%c dies", 'a'+i)
		h.kill(i)
	}
	h.awaitInSync()
}

func (h *archiveHistory) running() []int {
	return slices.DeleteFunc([]int{0, 1, 2}, func(i int) bool { return h.servers[i] == nil })
}

// awaitAll waits until ok holds for all running servers at once.
func (h *archiveHistory) awaitAll(what string, ok func(VolumeStatus) bool) {
	for end := time.Now().Add(15 * time.Minute); ; time.Sleep(2 * time.Second) {
		behind := slices.DeleteFunc(h.running(), func(i int) bool { return ok(h.status(i)) })
		if len(behind) == 0 {
			return
		}
		if time.Now().After(end) {
			st := h.status(behind[0])
			h.t.Fatalf("FAULT: %c is never %s: %s at %d, %s; %+v", 'a'+behind[0], what, st.State, st.Committed, st.Reason, st.Archive)
		}
	}
}

func (h *archiveHistory) awaitInSync() {
	h.awaitAll("in sync", func(st VolumeStatus) bool {
		return (st.State == StateHealthy || st.State == StateDegraded) && len(st.InSync) == len(h.running())
	})
}

func (h *archiveHistory) awaitArchived() {
	h.awaitAll("archived", func(st VolumeStatus) bool { return st.Archive != nil && st.Archive.Has(st.Committed) })
	h.check()
}

// settle applies f to all servers, and waits until delayed writes have landed and each server has audited the archive.
func (h *archiveHistory) settle(f storeFaults) {
	h.logf("faults of all servers: %+v", f)
	h.bucket.setFaults(f, 0, 1, 2)
	time.Sleep(simDelayMax + historyAudit + time.Minute + time.Minute)
	_, h.noticed = h.bucket.snapshot()
	h.check()
}

// write changes the volume through any server. It keeps to the last 256 KiB, which span two chunks of a large volume.
func (h *archiveHistory) write() {
	i := oneOf(h.r, h.running()...)
	conn := h.connect(i, "db")
	defer conn.Close()
	for range 1 + h.r.IntN(4) {
		w := modelWrite{data: noise(h.r, 512*(1+h.r.IntN(64)))}
		w.off = h.volume.Size - 512*(64+h.r.Int64N(448))
		conn.write(w.off, w.data)
		w.seq = h.vol(i).log.Load().Last().Seq
		h.writes = append(h.writes, w)
	}
	h.logf("written up to %d", h.writes[len(h.writes)-1].seq)
}

// check compares the servers' claims with the store as a disaster would leave it right now.
func (h *archiveHistory) check() {
	var claims []archiveClaim
	for _, i := range h.running() {
		st := h.vol(i).Archived()
		if st == nil || !st.Has(st.Number) {
			continue
		}
		if last := h.writes[len(h.writes)-1].seq; st.LagRecords == 0 && st.Number < uint64(last) {
			h.t.Fatalf("FAULT: %c reports no lag, but number %d is written: %+v", 'a'+i, last, st)
		}
		claims = append(claims, archiveClaim{record.Seq(st.Number), st.Newest, h.noticed})
	}
	if h.claims = slices.Compact(append(h.claims, claims...)); len(h.claims) > 0 {
		claims = append(claims, oneOf(rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 0)), h.claims...))
	}
	store, losses := h.bucket.snapshot()
	a := &archive.Archive{Store: store, Key: h.opt.Key, Volume: h.uuid}
	for _, c := range slices.Compact(claims) {
		expired := h.opt.Keep.Age > 0 && time.Since(c.time) > h.opt.Keep.Age && c.seq < h.vol(h.running()[0]).log.Load().Last().Seq
		if err := h.restore(a, c.seq); err != nil && losses == c.noticed && !expired {
			h.fail(a, "number %d was called present: %v", c.seq, err)
		}
	}
	survey, err := a.Survey(h.t.Context())
	if err != nil {
		return // nothing is offered
	}
	for _, span := range survey.Spans {
		if err := h.restore(a, (span.First.Seq+span.Last.Seq)/2); err != nil {
			if found, failed := a.Verify(h.t.Context(), false, func(int, int) {}); losses == 0 || failed == nil && len(found.Damage) == 0 {
				h.fail(a, "numbers %d to %d are listed: %v; verify: %+v", span.First.Seq, span.Last.Seq, err, found)
			}
		}
	}
}

func (h *archiveHistory) fail(a *archive.Archive, format string, args ...any) {
	for _, i := range h.running() {
		h.logf("%c: %+v", 'a'+i, h.vol(i).Archived())
	}
	if head, err := a.Head(h.t.Context()); err == nil {
		h.logf("lines of the stored head: %v", head.Lines)
	}
	if held, err := a.Inventory(h.t.Context()); err == nil {
		h.logf("lines %v, bases %v", held.Head.Lines, held.Bases)
	}
	h.t.Fatalf("FAULT: "+format, args...)
}

// restore returns the archive's refusal to restore seq, if any. Wrong content fails the test.
func (h *archiveHistory) restore(a *archive.Archive, seq record.Seq) error {
	plan, err := a.Plan(h.t.Context(), func(n record.Seq, _ int64) bool { return n <= seq })
	if err != nil {
		return err
	}
	if !plan.Reaches(seq) {
		return fmt.Errorf("the archive ends at %d", plan.End.Seq)
	}
	got, want := make(bytesSink, h.volume.Size), make([]byte, h.volume.Size)
	at, err := plan.Restore(h.t.Context(), got, func(int) {})
	if err != nil {
		return err
	}
	for _, w := range h.writes {
		if w.seq <= seq {
			copy(want[w.off:], w.data)
		}
	}
	if at.Seq != seq || !bytes.Equal(got, want) {
		h.fail(a, "number %d is restored as %d from base %v; equal content: %v", seq, at.Seq, plan.Base.BaseName, bytes.Equal(got, want))
	}
	return nil
}

// bytesSink is an archive.Sink of a fixed size.
type bytesSink []byte

func (s bytesSink) Write(p []byte, off int64) error { copy(s[off:], p); return nil }
func (s bytesSink) Zero(off, n int64) error         { clear(s[off : off+n]); return nil }
func (s bytesSink) Resize(int64) error              { return nil }

package uploader_test

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/probation"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

var (
	archiveHistories = flag.Int("archive-histories", 4, "number of histories in TestArchiveHistories")
	archiveSeed      = flag.Uint64("archive-seed", 0, "seed of its first history; 0 picks one")
	archiveLength    = flag.Duration("archive-length", 0, "play histories for so long, however many")
)

// TestArchiveHistories runs three servers against a faulty store, and kills and replaces them. It checks that
//
//   - a restore returns the volume byte for byte, or fails;
//   - every number that a status called present stays restorable, unless it expired or the store lost objects;
//   - every number that `archive list` offers is restorable, unless `archive verify` reports damage;
//   - servers notice lost objects without an operator, and repair the newest state once the store works;
//   - a minute after the store works, the description has the volume's label and named snapshots;
//   - a snapshot that a status called restorable stays so, whatever expires, and never has another content;
//   - a pinned state stays readable, whatever expires;
//   - a clone that a status called present stays restorable, and its backups expire after its removal, but not early;
//   - once the store works, exactly one server sends;
//   - no status reports tampering, because the store's faults and losses are no forgeries;
//   - in every other history, all that holds with add-only keys and a pruning elsewhere, and object lock saves the
//     newest state and the snapshots from a thief.
//
// A seed fixes the steps but not the order of goroutines, so a failure may need -count to recur.
func TestArchiveHistories(t *testing.T) {
	first := *archiveSeed
	if first == 0 {
		first = seeds.Next(t)%1e12 + 1
	}
	if testing.Short() {
		*archiveHistories = min(*archiveHistories, 1)
	}
	began := time.Now()
	for n := uint64(0); n < uint64(*archiveHistories) || time.Since(began) < *archiveLength; n++ {
		t.Run(fmt.Sprint(first+n), func(t *testing.T) {
			t.Logf("to repeat: -archive-histories 1 -archive-seed %d", first+n)
			synctest.Test(t, func(t *testing.T) { newArchiveHistory(t, first+n).play() })
		})
	}
}

// historyAudit replaces the hour between two audits.
const historyAudit = 2 * time.Minute

// historyPeerTimeout is long, because heartbeats dominate the cost of virtual time.
const historyPeerTimeout = 20 * time.Second

// historyPatience bounds each wait. A server that a history kills again and again gets the longest probation.
const historyPatience = 15*time.Minute + probation.Most*historyPeerTimeout

// archiveHistory is a cluster, its store, and a model of the volume.
type archiveHistory struct {
	*servertest.Cluster
	r      *rand.Rand
	disks  []*vfs.MemFS
	bucket *archivetest.Bucket
	opt    uploader.Options
	uuid   record.VolumeID

	writes    []modelWrite // ascending
	announced []restorable
	noticed   int // the store's losses that all servers have had time to notice

	label     string
	snapshots []modelSnapshot // oldest first
	quiet     time.Time       // since when the store has worked for all servers, or zero
	changed   time.Time       // the last change of the label, the snapshots or the servers, or the last loss

	readers []*modelReader
	clones  []*modelClone
}

type modelWrite struct {
	seq  record.Seq
	off  int64
	data []byte
}

// restorable is a number that a status has promised to restore.
type restorable struct {
	seq     record.Seq
	time    time.Time // of the record
	noticed int       // archiveHistory.noticed at the time: only later losses excuse a failed restore
}

func oneOf[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

func newArchiveHistory(t *testing.T, seed uint64) *archiveHistory {
	r := rand.New(rand.NewPCG(seed, 0))
	h := &archiveHistory{r: r}
	h.bucket = &archivetest.Bucket{Versioned: r.IntN(3) > 0, Unconditional: r.IntN(4) == 0, Logf: h.logf,
		Rand: rand.New(rand.NewPCG(seed, 1)), Objects: map[string]archivetest.Object{}}
	h.opt = uploader.Options{Bases: oneOf(r, 2*time.Minute, 5*time.Minute, uploader.DefaultBases), Audit: historyAudit,
		Key: oneOf(r, nil, servertest.Noise(r, archive.KeyBytes)), Keep: retention.Keep{Age: oneOf(r, 0, time.Minute, 5*time.Minute)}}
	h.opt.Keep.Removed = oneOf(r, 0, 3*time.Minute)
	if seed%2 == 0 {
		h.fearThief()
	}
	h.Cluster, h.disks = servertest.MemCluster(t, 3, func(o *server.Options) {
		opt := h.opt
		opt.Store = objstore.WithRetries(h.storeOf(int(o.ID[0]-'a')), 5*time.Second, nil)
		o.Archive, o.Rand, o.RingBytes = &opt, rand.Uint64, 64<<10
		o.PeerTimeout = historyPeerTimeout
	})
	h.Volume.OnDegraded, h.Volume.Keep = roster.Majority, oneOf[int64](r, 64<<10, 64<<20)
	h.Volume.Size = oneOf[int64](r, 256<<10, 256<<10, 256<<10, archive.ChunkBytes+128<<10)
	h.logf("versioned %v, unconditional %v, bases %v, keep %v", h.bucket.Versioned, h.bucket.Unconditional, h.opt.Bases, h.opt.Keep.Age)
	t.Cleanup(func() {
		h.KillAll()
		time.Sleep(archivetest.DelayMax) // delayed writes must not outlive the test
	})
	h.Start(0, 1, 2)
	h.awaitInSync()
	h.uuid, h.quiet = h.Vol(0).UUID(), time.Now().Add(-archivetest.DelayMax)
	return h
}

func (h *archiveHistory) logf(format string, args ...any) {
	h.T.Log(time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

func (h *archiveHistory) play() {
	r := h.r
	lossy := r.IntN(2) == 0
	h.write()
	for range 40 {
		switch n := r.IntN(30); {
		case n >= 27:
			h.changeClones()
		case n >= 24:
			h.changeReaders()
		case n < 5:
			h.changeFaults()
		case n < 8:
			h.killOrRestart()
		case n < 10 && lossy:
			h.changed = time.Now()
			h.bucket.Lose(oneOf(r, "heads/", "descriptions/", "records/", "records/", "bases/", "chunks/", "/"), func(names []string) []string {
				i := r.IntN(len(names))
				return oneOf(r, names[i:i+1], names[len(names)-1:], names[:i+1], names)
			})
		case n >= 20:
			h.changeDescription()
		default:
			h.write()
		}
		time.Sleep(time.Duration(r.Int64N(int64(oneOf(r, time.Second, 15*time.Second, time.Minute)))))
		h.pruneElsewhere()
		h.check()
	}
	if r.IntN(2) == 0 { // no base can hide a loss, so the status has to report it
		h.settle(archivetest.Faults{NoChunks: true})
	}
	h.settle(archivetest.Faults{})
	h.awaitArchived()
	h.write()
	h.awaitArchived()
	h.awaitSnapshots()
	if senders := slices.DeleteFunc(h.running(), func(i int) bool { return !h.Vol(i).Archived().Sends }); len(senders) != 1 {
		h.T.Fatalf("FAULT: the senders are %v", senders)
	}
	h.changeDescription()
	time.Sleep(time.Minute + time.Second)
	h.pruneElsewhere()
	h.check()
	h.endReadersAndClones()
	h.checkAfterTheft()
	if r.IntN(3) == 0 {
		h.checkLateBase()
	}
}

func (h *archiveHistory) changeFaults() {
	r := h.r
	f := oneOf(r, archivetest.Faults{}, archivetest.Faults{}, archivetest.Faults{Refuse: 100}, archivetest.Faults{Hang: 100}, archivetest.Faults{NoChunks: true},
		archivetest.Faults{Slow: 25 * time.Second}, archivetest.Faults{ListLag: 30 * time.Second}, archivetest.Faults{Repeat: 100}, archivetest.Faults{Hang: 25}, archivetest.Faults{NoReply: 60},
		archivetest.Faults{Slow: 3 * time.Second, ListLag: 5 * time.Second, Refuse: 10, NoReply: 10, Hang: 5, Repeat: 20})
	servers := oneOf(r, []int{0, 1, 2}, []int{r.IntN(3)})
	h.logf("faults of servers %v: %+v", servers, f)
	h.bucket.SetFaults(f, servers...)
	h.quiet = time.Time{}
}

// killOrRestart starts the dead server, possibly with an empty disk, or kills one if all run.
func (h *archiveHistory) killOrRestart() {
	if i := slices.Index(h.Servers, nil); i >= 0 {
		if h.r.IntN(2) == 0 {
			h.logf("%c is replaced", 'a'+i)
			h.disks[i] = vfs.NewCrashableMem()
		}
		h.logf("%c starts", 'a'+i)
		h.Start(i)
	} else {
		i = h.r.IntN(3)
		h.logf("%c dies", 'a'+i)
		h.Kill(i)
	}
	h.awaitInSync()
	h.changed = time.Now()
}

func (h *archiveHistory) running() []int {
	return slices.DeleteFunc([]int{0, 1, 2}, func(i int) bool { return h.Servers[i] == nil })
}

// awaitAll waits until ok holds for all running servers at once.
func (h *archiveHistory) awaitAll(what string, ok func(client.VolumeStatus) bool) {
	for end := time.Now().Add(historyPatience); ; time.Sleep(2 * time.Second) {
		behind := slices.DeleteFunc(h.running(), func(i int) bool { return ok(h.Status(i)) })
		if len(behind) == 0 {
			return
		}
		if time.Now().After(end) {
			st := h.Status(behind[0])
			h.T.Fatalf("FAULT: %c is never %s: %s at %d, %s; %+v", 'a'+behind[0], what, st.State, st.Committed, st.Reason, st.Archive)
		}
	}
}

func (h *archiveHistory) awaitInSync() {
	h.awaitAll("in sync", func(st client.VolumeStatus) bool {
		return (st.State == client.StateHealthy || st.State == client.StateDegraded) && len(st.InSync) == len(h.running())
	})
}

func (h *archiveHistory) awaitArchived() {
	h.awaitAll("archived", func(st client.VolumeStatus) bool { return st.Archive != nil && st.Archive.Has(st.Committed) })
	h.check()
}

// settle applies f to all servers, and waits until delayed writes have landed and the sender has audited the archive.
func (h *archiveHistory) settle(f archivetest.Faults) {
	h.logf("faults of all servers: %+v", f)
	h.bucket.SetFaults(f, 0, 1, 2)
	h.quiet = time.Now()
	time.Sleep(archivetest.DelayMax + historyAudit + time.Minute + time.Minute)
	_, h.noticed = h.bucket.Copy()
	h.check()
}

// write changes the volume through any server. It keeps to the last 256 KiB, which span two chunks of a large volume.
func (h *archiveHistory) write() {
	i := oneOf(h.r, h.running()...)
	conn := h.Connect(i, "db")
	defer conn.Close()
	for range 1 + h.r.IntN(4) {
		w := modelWrite{data: servertest.Noise(h.r, 512*(1+h.r.IntN(64)))}
		w.off = h.Volume.Size - 512*(64+h.r.Int64N(448))
		conn.Write(w.off, w.data)
		w.seq = h.Vol(i).Journal().Last().Seq
		h.writes = append(h.writes, w)
	}
	h.logf("written up to %d", h.writes[len(h.writes)-1].seq)
}

// check compares the servers' restorable numbers with the store as a disaster would leave it right now.
func (h *archiveHistory) check() {
	var announced []restorable
	for _, i := range h.running() {
		st := h.Vol(i).Archived()
		if st != nil && st.Tampering != "" {
			h.T.Fatalf("FAULT: %c reports a thief, but there is none: %s", 'a'+i, st.Tampering)
		}
		if st == nil || !st.Has(st.Number) {
			continue
		}
		if last := h.writes[len(h.writes)-1].seq; st.LagRecords == 0 && st.Number < uint64(last) {
			h.T.Fatalf("FAULT: %c reports no lag, but number %d is written: %+v", 'a'+i, last, st)
		}
		announced = append(announced, restorable{record.Seq(st.Number), st.Newest, h.noticed})
	}
	if h.announced = slices.Compact(append(h.announced, announced...)); len(h.announced) > 0 {
		announced = append(announced, oneOf(rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 0)), h.announced...))
	}
	store, losses := h.bucket.Copy()
	a := &archive.Archive{Store: store, Key: h.opt.Key, Volume: h.uuid}
	for _, c := range slices.Compact(announced) {
		expired := h.opt.Keep.Age > 0 && time.Since(c.time) > h.opt.Keep.Age && c.seq < h.Vol(h.running()[0]).Journal().Last().Seq
		if err := h.restore(a, c.seq); err != nil && losses == c.noticed && !expired {
			h.fail(a, "number %d was called present: %v", c.seq, err)
		}
	}
	h.checkDescription(a, losses)
	h.checkClones()
	overview, err := a.Overview(h.T.Context())
	if err != nil {
		return // nothing is offered
	}
	for _, span := range overview.Spans {
		if err := h.restore(a, (span.First.Seq+span.Last.Seq)/2); err != nil {
			if found, failed := restore.Verify(h.T.Context(), a, false, func(int, int) {}); losses == 0 || failed == nil && len(found.Damage) == 0 {
				h.fail(a, "numbers %d to %d are listed: %v; verify: %+v", span.First.Seq, span.Last.Seq, err, found)
			}
		}
	}
}

func (h *archiveHistory) fail(a *archive.Archive, format string, args ...any) {
	for _, i := range h.running() {
		h.logf("%c: %+v", 'a'+i, h.Vol(i).Archived())
	}
	if manifest, err := a.Manifest(h.T.Context()); err == nil {
		h.logf("lines of the stored head: %v", manifest.Timelines)
	}
	if held, err := a.Inventory(h.T.Context()); err == nil {
		h.logf("lines %v, bases %v", held.Manifest.Timelines, held.Bases)
	}
	h.T.Fatalf("FAULT: "+format, args...)
}

// restore returns the archive's refusal to restore seq, if any. Wrong content fails the test.
func (h *archiveHistory) restore(a *archive.Archive, seq record.Seq) error {
	plan, err := restore.NewPlan(h.T.Context(), a, func(n record.Seq, _ int64) bool { return n <= seq })
	if err != nil {
		return err
	}
	if !plan.Reaches(seq) {
		return fmt.Errorf("the archive ends at %d", plan.End.Seq)
	}
	return h.compare(a, plan, seq)
}

// compare carries out a plan, which must yield the content at seq or an error.
func (h *archiveHistory) compare(a *archive.Archive, plan *restore.Plan, seq record.Seq) error {
	got, want := make(bytesSink, h.Volume.Size), make([]byte, h.Volume.Size)
	at, err := plan.Restore(h.T.Context(), got, func(int) {})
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

// bytesSink is an restore.Sink of a fixed size.
type bytesSink []byte

func (s bytesSink) Write(p []byte, off int64) error { copy(s[off:], p); return nil }

func (s bytesSink) Zero(off, n int64) error { clear(s[off : off+n]); return nil }

func (s bytesSink) Resize(int64) error { return nil }

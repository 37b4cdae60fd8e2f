package bubble

import (
	"bytes"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: fault_test.go. Does: destroys durable data on one disk while all other servers are healthy, so
// nothing may be lost. Goes to: a restart, and the operator, following the status advice.

const (
	quietMax = time.Minute // how long a schedule waits for all to be healthy first
	// detectWithin is how long the other servers stay up so that the loss is detected.
	detectWithin = 3 * peerTimeout
)

// upset inflicts one of loneFaults on m.
func (s *schedule) upset(name string, m *machine) {
	w, r := s.w, s.rng
	if len(w.machines) == 1 || !s.quiet() {
		return
	}
	p := m.process()
	st, ok := m.status()
	if p == nil || !ok {
		return
	}
	switch {
	case name == "old copy" && m.old == nil:
		// The backup is made now, and put back by the next fault of that name.
		m.crash(100)
		m.old = copyOf(m.mem)
		s.op.restart(m)
		return
	case name == "old copy" && !begunWithOthers(m, m.old):
		return // it could begin without asking anybody, and nobody could know
	case name == "image rot" && (st.Role != "slave" || m == w.witness):
		return // verify mends a slave's
	}
	s.met(name, m)
	w.tracef("fault: %s at %s", name, m.name)
	switch name {
	case "data lost":
		m.crash(r.IntN(100))
		m.damaged.Store(true)
		m.forgets(vfs.NewCrashableMem())
	case "old copy":
		m.crash(100)
		m.damaged.Store(true)
		m.forgets(m.old)
	case "journal rot":
		s.rotJournal(m, r)
	case "image rot":
		s.rotImage(m, r)
		return
	}
	s.start(m)
	time.Sleep(detectWithin)
}

// forgets gives a machine that is off another disk.
func (m *machine) forgets(mem *vfs.MemFS) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mem, m.old = mem, nil
}

// start starts a machine on the remains of its disk; when its server refuses that, on
// an empty one, as the operator would: the others have everything.
func (s *schedule) start(m *machine) {
	err := m.boot()
	if err == nil {
		return
	}
	s.w.tracef("%s begins anew", m.name)
	m.forgets(vfs.NewCrashableMem())
	if err := m.boot(); err != nil {
		s.w.fatalf("%s does not start on an empty disk: %v", m.name, err)
	}
}

// quiet ends the current faults and reports whether all are healthy then.
func (s *schedule) quiet() bool {
	w := s.w
	s.later.Wait()
	for _, m := range w.machines {
		if p := m.process(); p != nil {
			p.disk.disarm()
		}
		s.op.restart(m)
	}
	s.op.finish()
	if !w.eventually(quietMax, func() bool {
		if w.serving() {
			return true
		}
		s.op.obey()
		return false
	}) {
		return false // the calm will look into it
	}
	for _, m := range w.machines {
		m.damaged.Store(false)
	}
	return true
}

// begunWithOthers reports whether a disk says that another server is in sync beside m.
func begunWithOthers(m *machine, mem *vfs.MemFS) bool {
	h, ok, err := hardOf(mem)
	if err != nil || !ok {
		return false
	}
	for i := range h.State.InSync {
		if h.State.InSync[i].ID != m.id {
			return true
		}
	}
	return false
}

// rotJournal flips a bit of a record in a payload file, or in pebble's log, which ends there
// or is refused. In its tables only rows do it: pebble looks which bit it was at each read of such a block,
// for some 50 ms of real time, and a server reads it record by record.
func (s *schedule) rotJournal(m *machine, r *rand.Rand) {
	st, _ := m.status()
	first := max(1, st.FirstKept)
	m.crash(100)
	if st.Last <= first {
		return
	}
	seq := record.Seq(st.Last - uint64(r.IntN(int(min(st.Last-first, 40)))))
	m.damaged.Store(true)
	if err := flipRecord(s.w, m, seq, ".log"); err != nil {
		s.w.tracef("no bit of record %d flips: %v", seq, err)
		return
	}
	m.rotten = append(m.rotten, seq)
	if !begunWithOthers(m, m.mem) { // the lost end included the in-sync set
		m.forgets(vfs.NewCrashableMem())
	}
}

// rotImage flips bits in a slave's image. It also loses its checksums, so a read there would legitimately return
// garbage. Until verify has repaired it, clients avoid that server, and it is neither promoted nor used as a
// source. Clients also pause: all write to one block here, and verify cannot judge a block that changes in
// every round trip.
func (s *schedule) rotImage(m *machine, r *rand.Rand) {
	w := s.w
	m.shunned.Store(true)
	w.still.Store(true)
	defer w.still.Store(false)
	m.damaged.Store(true)
	m.crash(100)
	if err := m.mem.RemoveAll(dataDir + "/sums"); err != nil {
		w.fatalf("%v", err)
	}
	f := file{m.mem, imagePath}
	for range 1 + r.IntN(3) {
		if at := r.Int64N(sectors * sector); at < usedBytes(m.mem, imagePath) {
			w.overwrite(f, at, []byte{f.read(at, 1)[0] ^ 1<<r.IntN(8)})
		}
	}
	s.start(m)
	w.await("the rotten image is repaired", healthyMax, func() bool {
		var rep client.VerifyReport
		st, ok := m.status()
		if ok && st.Role == "slave" && (st.State == client.StateHealthy || st.State == client.StateDegraded) {
			err := m.command("verify", client.VerifyRequest{Repair: true}, &rep)
			w.tracef("operator: verify at %s: %v, %d bytes differ", m.name, err, rep.DifferentBytes)
			if err == nil && rep.Left == nil && !slices.ContainsFunc(rep.Copies, func(c client.VerifiedCopy) bool { return c.Skipped != "" }) { // a repair waits for the votes of the other copies
				return true
			}
		}
		s.op.obey() // its start may have seen it: then it is resynced first
		return false
	})
	m.shunned.Store(false)
}

// flipRecord flips one bit of a stored record's payload on a machine that is off, in a
// file whose name ends so, or a payload file.
func flipRecord(w *world, m *machine, seq record.Seq, ext string) error {
	raw, err := rawRecord(m, seq)
	if err != nil {
		return err
	}
	dir := datadir.JournalDir(dataDir)
	names, err := m.mem.List(dir)
	if err != nil {
		return err
	}
	// A log cuts records at its blocks' ends; the middle of a small one is whole.
	part := raw[len(raw)/2 : min(len(raw), len(raw)/2+16)]
	for _, name := range names {
		b, err := contents(m.mem, dir+"/"+name)
		if err != nil || !strings.HasSuffix(name, ext) && !strings.HasPrefix(name, "payload.") {
			continue
		}
		at := bytes.Index(b, part)
		if at < 0 {
			continue
		}
		w.overwrite(file{m.mem, dir + "/" + name}, int64(at), []byte{b[at] ^ 4})
		return nil
	}
	return fmt.Errorf("record %d is in no file of %s: %w", seq, m.name, fs.ErrNotExist)
}

package bubble

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

var rots = flag.Int("rots", 3, "how many random schedules of rot run")

const (
	rotVolume   = "v"
	rotBlock    = image.BlockBytes
	rotBlocks   = 16
	rotEpisodes = 6
)

// Images rot, lose writes and misplace them, sums and journals rot, and meanwhile servers crash, die and are drained.
// A read must return what was written. It may fail only in a block that was destroyed on all copies, and not written
// since. Each episode damages a block on at most two of three copies, or on one while a server is lost, and ends with a
// verify after which every image must be right.
func TestRotReachesNoClient(t *testing.T) {
	first := seedOf()
	if testing.Short() {
		*rots = 1
	}
	for seed := first; seed < first+uint64(*rots) && !t.Failed(); seed++ {
		inFleet(t, seed, 5, 2, func(f *fleet) {
			s := &rotSchedule{fleet: f, rng: f.rand('R'), turn: make(chan struct{}, 1)}
			s.begin()
			for range rotEpisodes {
				s.episode()
			}
			if s.rounds.Load() < rotEpisodes {
				f.errorf("the client has completed only %d rounds", s.rounds.Load())
			}
		})
	}
}

type rotSchedule struct {
	*fleet
	rng    *rand.Rand
	rounds atomic.Int64
	faulty sync.Map // *machine → *atomic.Int32: the fate of its next write, a writeFault

	turn    chan struct{} // held through a round of the client; guards the fields below
	content [rotBlocks * rotBlock]byte
	doomed  [rotBlocks]bool // destroyed on all copies
	off, n  int             // of the write in progress, which is repeated until it is acknowledged
	unsure  bool            // that write is not acknowledged yet
}

type writeFault = int32

const (
	loseWrite writeFault = 1 + iota
	misplaceWrite
)

// faultyImage loses or misplaces one write of whole blocks when it is told to.
type faultyImage struct {
	image.File
	next *atomic.Int32
}

func (f faultyImage) WriteAt(p []byte, off int64) (int, error) {
	if len(p)%rotBlock != 0 || off%rotBlock != 0 {
		return f.File.WriteAt(p, off)
	}
	switch f.next.Swap(0) {
	case loseWrite:
		return len(p), nil
	case misplaceWrite:
		return f.File.WriteAt(p, (off+3*rotBlock)%(rotBlocks*rotBlock-int64(len(p))+rotBlock))
	}
	return f.File.WriteAt(p, off)
}

func (s *rotSchedule) begin() {
	inner := s.change
	s.change = func(m *machine, o *server.Options) {
		inner(m, o)
		next := new(atomic.Int32)
		s.faulty.Store(m, next)
		files := o.Files.(smallImageDisk).Files.(smallFiles)
		o.OpenImage = reportingCreation(func(o image.Options) (*image.Image, error) {
			o.SyncDir = files.SyncDir
			o.OpenFile = func() (image.File, error) {
				f, err := files.d.fs.OpenReadWrite(o.Path, vfs.WriteCategoryUnspecified)
				return faultyImage{f, next}, err
			}
			return image.Open(o)
		}, o.Files)
	}
	for _, m := range s.machines {
		m.crash(100)
	}
	s.bootAll()
	time.Sleep(3 * peerTimeout)
	s.must("/v1/volumes/"+rotVolume+"/create", client.CreateRequest{Copies: 3, SizeBytes: int64(len(s.content)), HealAfterSeconds: new(int64(fleetHealAfter.Seconds()))})
	s.n = len(s.content)
	scramble(s.rng, s.content[:])
	s.running.Go(s.runClient)
	s.whole()
	s.awaitRound()
}

func scramble(r *rand.Rand, p []byte) {
	for i := range p {
		p[i] = byte(r.Uint32())
	}
}

// copies returns the machines that are in sync, in random order.
func (s *rotSchedule) copies() (list []*machine) {
	status := s.lead(rotVolume)
	for _, id := range roster.IDs(status.Config.InSync) {
		list = append(list, s.machineOf(id))
	}
	s.rng.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// whole waits for three copies in sync, and no other member.
func (s *rotSchedule) whole(without ...*machine) {
	s.until(peerTimeout/2, func() string {
		v := s.lead(rotVolume)
		ids := v.Config.MemberIDs()
		if v.State != health.Healthy || len(v.Config.InSync) != 3 || len(ids) != 3 || slices.ContainsFunc(without, func(m *machine) bool { return slices.Contains(ids, m.id) }) {
			return fmt.Sprintf("the volume is %v: %v, members %v, move %+v", v.State, v.Reasons, ids, v.Config.Move)
		}
		if i := slices.IndexFunc(ids, s.rotting); i >= 0 {
			return fmt.Sprintf("the rotting %s is not replaced", ids[i])
		}
		return ""
	})
}

func (s *rotSchedule) rotting(id record.ServerID) (rots bool) {
	p := s.machineOf(id).process()
	p.use(func(ctx context.Context) {
		st, _ := p.door.Volume(ctx, rotVolume)
		rots = st.Scrub != nil && st.Scrub.Rotting
	})
	return rots
}

func (s *rotSchedule) awaitRound() {
	n := s.rounds.Load()
	s.until(peerTimeout/10, func() string { return map[bool]string{true: "the client is stuck"}[s.rounds.Load() < n+2] })
}

func (s *rotSchedule) episode() {
	copies := s.copies()
	a, b, c := copies[0], copies[1], copies[2]
	switch s.rng.IntN(7) {
	case 0: // only c has these blocks
		for range 3 {
			block := s.rng.IntN(rotBlocks)
			s.rot(a, block)
			s.rot(b, block)
		}
	case 1:
		s.spoilWrite(a)
		s.rotSome(b)
	case 2:
		s.rotApart(a, b, c)
		s.drain(c, true)
		s.whole(c)
		s.drain(c, false)
	case 3:
		c.crash(s.rng.IntN(101))
		s.rotApart(a, b)
		s.whole(c)
		s.restart(c)
	case 4:
		s.rotSome(a)
		a.crash(s.rng.IntN(101))
		s.spoilFile(a, "journal", ".log")
		if a.boot() != nil { // the journal is refused, so the server gets a new disk
			a.mem = vfs.NewCrashableMem()
			s.restart(a)
		}
	case 5: // the blocks of a have no sums until the verify, so its image must not rot too
		a.crash(s.rng.IntN(101))
		s.spoilFile(a, "sums", "")
		s.restart(a)
		s.whole()
		s.rotSome(b)
	case 6:
		s.doom(copies)
		s.drain(c, true)
		s.whole(c)
		s.drain(c, false)
	}
	time.Sleep(time.Duration(s.rng.Int64N(int64(3 * peerTimeout))))
	s.awaitRound()
	s.check()
}

func (s *rotSchedule) imageOf() string { return dataDir + "/images/" + rotVolume + ".img" }

// flipIn changes a byte of a file, whether or not the machine runs.
func (s *rotSchedule) flipIn(m *machine, path string, at int64) {
	f, err := m.mem.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		s.fatalf("%v", err)
	}
	defer f.Close()
	var b [1]byte
	_, _ = f.ReadAt(b[:], at) // zero past the end
	b[0] += 1 + byte(s.rng.IntN(100))
	if _, err := f.WriteAt(b[:], at); err != nil {
		s.fatalf("%v", err)
	}
	s.tracef("fault: %s of %s rots at %d", path, m.name, at)
}

func (s *rotSchedule) rot(m *machine, block int) {
	s.flipIn(m, s.imageOf(), int64(block*rotBlock+s.rng.IntN(rotBlock)))
}

func (s *rotSchedule) rotSome(m *machine) {
	for range 1 + s.rng.IntN(3) {
		s.rot(m, s.rng.IntN(rotBlocks))
	}
}

// rotApart damages different blocks on each machine.
func (s *rotSchedule) rotApart(list ...*machine) {
	for i, block := range s.rng.Perm(rotBlocks)[:3*len(list)] {
		s.rot(list[i%len(list)], block)
	}
}

// doom destroys one block on all copies.
func (s *rotSchedule) doom(copies []*machine) {
	s.quietly(func() {
		block := s.rng.IntN(rotBlocks)
		s.doomed[block] = true
		for _, m := range copies {
			s.rot(m, block)
		}
	})
}

// quietly runs f while the client rests, and all copies have applied its writes.
func (s *rotSchedule) quietly(f func()) {
	for s.turn <- struct{}{}; s.unsure; s.turn <- struct{}{} {
		<-s.turn
		s.awaitRound()
	}
	defer func() { <-s.turn }()
	time.Sleep(peerTimeout)
	f()
}

func (s *rotSchedule) spoilWrite(m *machine) {
	next, _ := s.faulty.Load(m)
	fault := loseWrite + writeFault(s.rng.IntN(2))
	s.tracef("fault: %s spoils a write (%d)", m.name, fault)
	next.(*atomic.Int32).Store(fault)
	s.until(peerTimeout/10, func() string {
		return map[bool]string{true: "no whole block is written"}[next.(*atomic.Int32).Load() != 0]
	})
}

// spoilFile changes a byte in one of the files of a directory of a machine that is off.
func (s *rotSchedule) spoilFile(m *machine, dir, suffix string) {
	dir = dataDir + "/" + dir
	names, _ := m.mem.List(dir)
	slices.Sort(names)
	if names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, suffix) }); len(names) == 0 {
		s.fatalf("%s has no file in %s", m.name, dir)
	}
	path := dir + "/" + names[s.rng.IntN(len(names))]
	if b, _ := contents(m.mem, path); len(b) > 0 {
		s.flipIn(m, path, int64(len(b)-1-s.rng.IntN(min(len(b), 8192))))
	}
}

// check scrubs, and compares every image with the content.
func (s *rotSchedule) check() {
	s.whole()
	s.quietly(func() {
		var r client.VerifyReport
		s.until(peerTimeout, func() string {
			r = client.VerifyReport{}
			err := s.try("/v1/volumes/"+rotVolume+"/verify", client.VerifyRequest{}, &r)
			if err != nil || len(r.Copies) != 3 || slices.ContainsFunc(r.Copies, func(c client.VerifiedCopy) bool { return c.Skipped != "" }) {
				return fmt.Sprintf("verify: %+v, %v", r, err)
			}
			return ""
		})
		for _, c := range r.Copies {
			got, err := contents(s.host(c.Server).mem, s.imageOf())
			got = append(got, make([]byte, max(0, len(s.content)-len(got)))...)
			for block, doomed := range s.doomed {
				if at := block * rotBlock; !doomed && !bytes.Equal(got[at:][:rotBlock], s.content[at:][:rotBlock]) {
					s.errorf("block %d of %s is wrong after %+v (%v)", block, c.Server, r, err)
				}
			}
		}
		for block, doomed := range s.doomed { // the client heals them
			if doomed {
				s.off, s.n, s.unsure = block*rotBlock, rotBlock, true
			}
		}
	})
	s.awaitRound()
	s.whole()
}

// runClient writes and reads through random servers.
func (s *rotSchedule) runClient() {
	r := s.rand('C')
	for token := uint64(1); s.ctx.Err() == nil; token++ {
		p := s.machines[r.IntN(len(s.machines))].process()
		p.use(func(ctx context.Context) {
			v := p.srv.Volume(rotVolume)
			if v == nil || !v.State().HasCopy {
				return
			}
			ctx, cancel := context.WithTimeout(ctx, 3*peerTimeout)
			defer cancel()
			conn, err := v.Connect(ctx, volume.ClientInfo{Addr: "rot", Identity: "rot", Token: token, Abort: func(error) { cancel() }})
			for ; err == nil && ctx.Err() == nil; sleep(ctx, peerTimeout/5) {
				err = s.round(ctx, p, conn, r)
			}
		})
		sleep(s.ctx, peerTimeout/10)
	}
}

// round writes a sector, a block or more, and reads a few blocks.
func (s *rotSchedule) round(ctx context.Context, p *process, conn *volume.Conn, r *rand.Rand) error {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !s.unsure && s.rounds.Load() > 0 {
		s.n = []int{sector, sector, rotBlock, rotBlock + sector}[r.IntN(4)]
		s.off = r.IntN(rotBlocks-1) * rotBlock
		if s.n != rotBlock {
			s.off += r.IntN(7) * sector
		}
		scramble(r, s.content[s.off:][:s.n])
	}
	s.unsure = true
	done := make(chan error, 1)
	w := &volume.Write{Kind: volume.OpWrite, Off: int64(s.off), Len: int64(s.n), Data: conn.Alloc(s.n), Done: func(err error) { done <- err }}
	copy(w.Data, s.content[s.off:])
	conn.Submit(ctx, w)
	select {
	case err := <-done:
		if err != nil || p.dead() {
			return errors.Join(err, errOff)
		}
	case <-ctx.Done():
		return ctx.Err()
	}
	s.unsure = false
	for block := (s.off + rotBlock - 1) / rotBlock; (block+1)*rotBlock <= s.off+s.n; block++ {
		s.doomed[block] = false
	}
	got := make([]byte, rotBlock)
	for range 4 {
		block := r.IntN(rotBlocks)
		err := conn.ReadAt(ctx, got, int64(block*rotBlock))
		switch {
		case p.dead() || errors.Is(err, volume.ErrAborted):
			return errors.Join(err, errOff)
		case err != nil && !s.doomed[block]:
			s.errorf("block %d at %s: %v, although a copy has it", block, p.m.name, err)
		case err == nil && !bytes.Equal(got, s.content[block*rotBlock:][:rotBlock]):
			s.errorf("block %d at %s differs from the acknowledged writes", block, p.m.name)
		}
	}
	s.rounds.Add(1)
	return nil
}

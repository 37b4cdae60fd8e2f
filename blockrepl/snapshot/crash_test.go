package snapshot

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Random histories of one volume on real journal and image, of which the power is cut at any
// call of the disk. A plain model remembers what the volume held at every number.

var (
	oneSeed   = flag.Uint64("seed", 0, "play this history only")
	histories = flag.Int("histories", 60, "how many histories to play")
)

const volumeBytes = 300 << 10 // at first; the last block is a short one

// step is one record of the volume.
type step struct {
	change image.Change // Len 0: it changes nothing
	grow   int64        // to this size; 0: it does not
	take   string       // a snapshot
	remove string
}

func (s *step) alone() bool { return s.take+s.remove != "" || s.grow != 0 }

// record returns the step as a journal record.
func (s *step) record() *record.Record {
	switch c := &s.change; {
	case s.grow != 0:
		return record.NewResize(s.grow)
	case s.take+s.remove != "":
		return record.NewState(record.KindMark, []byte(s.take+s.remove))
	case c.Kind == record.KindWrite:
		return record.NewWrite(c.Off, append(record.Alloc(len(c.Data))[:0], c.Data...))
	case c.Kind == record.KindZero:
		return record.NewZero(c.Off, c.Len)
	default:
		return record.NewTrim(c.Off, c.Len)
	}
}

// machine is a disk with its journal and image, and the volume's state after a restart.
type machine struct {
	t    *testing.T
	seed uint64
	rng  *rand.Rand

	steps []step   // number 1 is steps[0]
	held  [][]byte // the volume's content after each number, 0 included

	mem     *vfs.MemFS
	applied record.Seq

	power      sync.Mutex // guards the fields below while the machine runs: the journal has goroutines of its own
	dice       *rand.Rand // for what a power cut leaves
	checkpoint record.Seq // fsynced in the image
	cut        int        // calls until the power is cut; 0: it is not
	after      *vfs.MemFS
	from       record.Seq // checkpoint at the cut

	j     *journal.Journal
	recs  *journal.Log // the volume's own records
	img   *image.Image
	store *Store
	looks int // at numbers between snapshots
	laid  int // contents that a layout had when a view began

	mixed   record.Seq // Options.Mixed
	between func()     // called after each batch, unless nil
}

func TestSnapshotsOutlivePowerCuts(t *testing.T) {
	list := []uint64{*oneSeed}
	if *oneSeed == 0 { // a view of the volume after it grew once showed data that was written there later
		list[0] = 16426225624645414815
	}
	for *oneSeed == 0 && len(list) <= *histories {
		list = append(list, seeds.Next(t))
	}
	looks, laid := 0, 0
	for _, seed := range list {
		if seed == 0 {
			continue
		}
		m := &machine{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 1)), mem: vfs.NewCrashableMem()}
		m.draw(20 + m.rng.IntN(150))
		for cuts := 1 + m.rng.IntN(4); cuts > 0; cuts-- {
			m.boot(1 + m.rng.IntN(400))
			m.run()
			m.crash()
		}
		m.boot(0)
		m.run()
		m.compare()
		m.off()
		looks += m.looks
		laid += m.laid
		if t.Failed() {
			t.Fatalf("again by: go test ./blockrepl/snapshot -run %s -seed %d", t.Name(), seed)
		}
	}
	if *oneSeed == 0 && looks < *histories {
		t.Errorf("%d looks at numbers between snapshots in %d histories", looks, *histories)
	}
	if *oneSeed == 0 && laid < *histories {
		t.Errorf("%d blocks were laid out in %d histories", laid, *histories)
	}
}

// draw makes the history.
func (m *machine) draw(n int) {
	now := make([]byte, volumeBytes, volumeBytes+n<<10)
	m.held = [][]byte{bytes.Clone(now)}
	var names []string
	for i := range n {
		var s step
		switch k := m.rng.IntN(12); {
		case k == 0:
			if s.take = fmt.Sprintf("b%d", m.rng.IntN(6)); m.rng.IntN(3) == 0 {
				s.take = AutomaticName(time.Unix(int64(i), 0))
			}
			names = append(names, s.take)
		case k == 1 && len(names) > 0 && m.rng.IntN(3) == 0:
			s.remove = names[m.rng.IntN(len(names))]
		case k == 2 && m.rng.IntN(4) == 0:
			now = now[:len(now)+512*(1+m.rng.IntN(2))]
			s.grow = int64(len(now))
		default:
			c, size := &s.change, int64(len(now))
			c.Off = m.rng.Int64N(size/512) * 512
			c.Len = min(size-c.Off, int64(1+m.rng.IntN(24))*512)
			switch m.rng.IntN(8) {
			case 0:
				c.Kind = record.KindZero
			case 1:
				c.Kind = record.KindTrim
				if m.rng.IntN(4) == 0 {
					c.Off, c.Len = 0, size
				}
			default:
				c.Kind, c.Data = record.KindWrite, make([]byte, c.Len)
				for j := range c.Data {
					c.Data[j] = byte(i + j/512 + 1)
				}
			}
			clear(now[c.Off : c.Off+c.Len])
			copy(now[c.Off:], c.Data)
		}
		m.steps = append(m.steps, s)
		m.held = append(m.held, bytes.Clone(now))
	}
}

// inject counts the calls that change the disk, and notes what a power cut would leave.
func (m *machine) inject(op errorfs.Op) error {
	m.power.Lock()
	defer m.power.Unlock()
	if op.Kind.ReadOrWrite() == errorfs.OpIsRead || m.cut == 0 {
		return nil
	}
	if m.cut--; m.cut == 0 {
		m.after = m.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: m.dice.IntN(101), RNG: m.dice})
		m.from = m.checkpoint
	}
	return nil
}

// cutAfter cuts the power after so many calls; 0 keeps it on.
func (m *machine) cutAfter(calls int) {
	m.power.Lock()
	defer m.power.Unlock()
	m.cut = calls
}

func (m *machine) powered() bool {
	m.power.Lock()
	defer m.power.Unlock()
	return m.after == nil
}

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("seed %d: %v", m.seed, err)
	}
}

// boot starts on the disk as it is; cut is after how many of its calls the power goes.
func (m *machine) boot(cut int) {
	m.cut, m.after, m.applied = 0, nil, m.checkpoint
	m.dice = rand.New(rand.NewPCG(m.rng.Uint64(), 0))
	fs := errorfs.Wrap(m.mem, errorfs.InjectorFunc(m.inject))
	var err error
	m.j, err = journal.Open(journal.Options{Dir: "/journal", FS: fs, ReserveBytes: -1, MemTableBytes: 1 << 20, LargeBytes: 8 << 10})
	m.must(err)
	m.img, err = image.Open(image.Options{Path: "/image", Size: int64(len(m.held[m.applied])), Create: true, Grow: true, OpenFile: func() (image.File, error) {
		if _, err := fs.Stat("/image"); err == nil {
			return fs.OpenReadWrite("/image", "test")
		}
		f, err := fs.Create("/image", "test")
		if err == nil {
			err = f.Sync()
		}
		dir, _ := fs.OpenDir("/")
		return f, errors.Join(err, dir.Sync(), dir.Close())
	}})
	m.must(err)
	log := func() (*journal.Log, error) { return m.j.Log(record.VolumeID{9}) }
	m.recs, err = m.j.Log(record.VolumeID{8})
	m.must(err)
	m.store = New(Options{Image: m.img, Self: record.MustServerID("a"), Log: log, Wall: time.Now, Logger: slog.New(slog.NewTextHandler(m.t.Output(), nil)),
		Fetched: func() (*journal.Log, error) { return m.j.Log(record.VolumeID{7}) },
		Records: func() *journal.Log { return m.recs }, Trim: func() { m.trim(m.store.Spared()) },
		Space: spaceOf(func() int64 { return 1 << 40 }), Mixed: func() record.Seq { return m.mixed }, Gone: func(*Snapshot, string) {}, Scratch: scratch})
	m.store.listMax, m.store.spillPieces = 1+m.rng.IntN(30), 1+m.rng.IntN(60)
	m.store.layLeast, m.store.laySlow, m.store.layStep = 1+m.rng.Int64N(60), 0, 1+m.rng.IntN(64<<10)
	l, err := log()
	m.must(err)
	m.must(m.store.Load(l, 0, 0, ""))
	m.cutAfter(cut)
}

// write has the records through seq durable in the volume's journal, as they are before they are applied.
func (m *machine) write(seq record.Seq) {
	var b journal.Batch
	for last := m.recs.Last(); last.Seq < seq; {
		rec := m.steps[last.Seq].record()
		rec.Volume, rec.Origin = record.VolumeID{8}, record.MustServerID("a")
		rec.Seal(record.Epoch{Counter: 1, Server: rec.Origin}, last, int64(last.Seq+1))
		last = rec.Pos()
		b.Records = append(b.Records, rec)
	}
	if len(b.Records) == 0 {
		return
	}
	p, err := m.recs.Write(b)
	m.must(err)
	m.must(p.Wait())
}

func (m *machine) trim(upto record.Seq) {
	m.must(m.recs.Trim(m.store.Trim(upto)))
}

// run applies the rest of the history, as an applier does, until the power is cut.
func (m *machine) run() {
	var views []*View
	for m.powered() && int(m.applied) < len(m.steps) {
		first := m.applied + 1
		m.write(min(first+8, record.Seq(len(m.steps))))
		var changes []image.Change
		n := 0
		for most := 1 + m.rng.IntN(8); n < most && int(m.applied)+n < len(m.steps); n++ {
			s := &m.steps[int(m.applied)+n]
			if s.alone() {
				break
			}
			changes = append(changes, s.change)
		}
		if n == 0 {
			s := &m.steps[m.applied]
			if s.grow != 0 {
				m.must(m.img.Resize(s.grow, nil))
			} else if s.take != "" {
				m.must(m.store.Take(Snapshot{Name: s.take, Seq: first, Left: time.Hour}))
			} else {
				m.must(m.store.Remove(s.remove, first))
			}
			m.applied++
		} else {
			m.must(m.store.Keep(first, changes))
			m.must(m.img.Apply(changes))
			m.applied += record.Seq(n)
		}
		if m.rng.IntN(5) == 0 {
			at := m.applied
			m.must(m.img.Sync())
			m.power.Lock()
			m.checkpoint = at
			m.power.Unlock()
			if m.rng.IntN(4) == 0 {
				m.trim(at)
			}
		}
		if m.between != nil {
			m.between()
		}
		if list := m.store.Snapshots(); len(list) > 0 && m.rng.IntN(4) == 0 && m.applied >= list[len(list)-1].Seq {
			b := list[m.rng.IntN(len(list))]
			seq := b.Seq + record.Seq(m.rng.IntN(int(m.applied-b.Seq)+1))
			if v, err := m.store.LookAt(b, seq); err == nil {
				views = append(views, v)
				m.looks++
				if m.rng.IntN(2) == 0 {
					m.layOut(v)
				}
			} else if !errors.Is(err, journal.ErrTrimmed) || m.recs.First() <= b.Seq+1 && m.store.trimmedTo <= b.Seq ||
				m.store.History().Exact.Name != "" && m.store.History().Exact.Seq <= b.Seq {
				m.t.Errorf("seed %d: look at number %d above snapshot %d: %v; records from %d are kept", m.seed, seq, b.Seq, err, m.recs.First())
			}
		}
		for _, v := range views {
			if v.Size != int64(len(m.held[v.Seq])) {
				m.t.Errorf("seed %d: a view of number %d has %d bytes, want %d", m.seed, v.Seq, v.Size, len(m.held[v.Seq]))
			}
			lo := m.rng.IntN(int(v.Size))
			b := make([]byte, m.rng.IntN(int(v.Size)-lo))
			if err := v.ReadAt(b, int64(lo)); errors.Is(err, ErrGone) {
				continue
			} else if m.must(err); !bytes.Equal(b, m.held[v.Seq][lo:lo+len(b)]) {
				m.t.Errorf("seed %d: at number %d a view of %s differs within [%d,%d)", m.seed, m.applied, v.Name, lo, lo+len(b))
			}
		}
	}
	for _, v := range views {
		v.Close()
	}
}

// layOut builds a view's layouts and waits for them.
func (m *machine) layOut(v *View) {
	for _, own := range []bool{false, true} {
		l := v.layout(own)
		if !l.begun.CompareAndSwap(false, true) {
			continue
		}
		err := (&layoutBuilder{v: v, l: l, own: own}).build()
		m.must(err)
		m.laid += l.index.count
		m.store.layouts.Go(func() { v.keepLayout(l, err) })
	}
}

// crash continues with the state after the power cut; without one the machine is shut down gracefully.
func (m *machine) crash() {
	m.off()
	if m.after != nil {
		m.mem, m.checkpoint = m.after, m.from
	}
}

func (m *machine) off() {
	m.cutAfter(0)
	m.store.Close()
	m.must(m.j.Close())
	if m.after == nil {
		m.must(m.img.Sync())
		m.checkpoint = m.applied
	}
	m.must(m.img.Close())
}

// compare reads all snapshots and the volume.
func (m *machine) compare() {
	want := map[string]record.Seq{}
	for i, s := range m.steps {
		if s.take != "" {
			want[s.take] = record.Seq(i + 1)
		}
		delete(want, s.remove)
	}
	list := m.store.Snapshots()
	if !slices.IsSortedFunc(list, func(a, b Snapshot) int { return int(a.Seq) - int(b.Seq) }) || len(list) != len(want) {
		m.t.Errorf("seed %d: snapshots %+v, want %v", m.seed, list, want)
	}
	for _, b := range list {
		v, err := m.store.Look(b)
		m.must(err)
		got, err := io.ReadAll(io.NewSectionReader(reader{v}, 0, v.Size))
		m.must(err)
		if b.Seq != want[b.Name] {
			m.t.Errorf("seed %d: snapshot %s is at %d, want %d", m.seed, b.Name, b.Seq, want[b.Name])
		}
		for i := range got {
			if got[i] != m.held[b.Seq][i] {
				m.t.Errorf("seed %d: snapshot %s at %d differs at byte %d: %d, want %d", m.seed, b.Name, b.Seq, i, got[i], m.held[b.Seq][i])
				break
			}
		}
		v.Close()
	}
	now := make([]byte, len(m.held[len(m.steps)]))
	m.must(m.img.ReadAt(now, 0))
	if !bytes.Equal(now, m.held[len(m.steps)]) {
		m.t.Errorf("seed %d: the image is not the newest state: the model is wrong", m.seed)
	}
}

type reader struct{ v *View }

func (r reader) ReadAt(p []byte, off int64) (int, error) {
	err := r.v.ReadAt(p, off)
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

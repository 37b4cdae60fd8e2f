package image

import (
	"errors"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// machine is an image and its sums on one disk, with the journal and the checkpoint that a server would have.
type machine struct {
	t    *testing.T
	rnd  *rand.Rand
	disk *sumstest.Disk
	im   *Image
	told []record.Extent // to OnDamage

	journal             []Change // a resize has the new size as Len
	applied, checkpoint int      // records
	sized               int      // the records that the saved size reflects; it never goes back
	stamp               sums.Stamp
}

const firstSize = 4*block + 3*sector

func newMachine(t *testing.T) *machine {
	m := &machine{t: t, rnd: seeded(t), disk: sumstest.New()}
	_, err := m.disk.Create("image")
	succeed(t, err)
	m.open(true)
	return m
}

// content returns the volume after n records.
func (m *machine) content(n int) []byte {
	model := make([]byte, firstSize)
	for _, c := range m.journal[:n] {
		if c.Kind == record.KindResize {
			model = append(model, make([]byte, c.Len)...)[:c.Len]
		} else {
			replay(model, []Change{c})
		}
	}
	return model
}

// open opens the image with the size of the checkpoint or of a later record, as a server may.
func (m *machine) open(blank bool) {
	m.sized = max(m.sized, m.checkpoint+m.rnd.IntN(m.applied-m.checkpoint+1))
	size := int64(len(m.content(m.sized)))
	im, err := Open(Options{Size: size, OpenFile: func() (File, error) { return m.disk.Open("image") },
		OnDamage: func(d *DamageError, _ bool) { m.told = append(m.told, d.Extents()...) }})
	succeed(m.t, err)
	store := sums.NewStore(m.disk, "")
	store.Shrink(1 << 13)
	im.UseSums(store.Open(sums.Options{Blocks: 100, Least: m.stamp, Blank: blank}))
	m.im, m.applied = im, m.checkpoint
}

// cut returns the machine after a power cut, or with kill after the end of the process.
func (m *machine) cut(kill bool) *machine {
	after := *m
	if after.journal, after.told = slices.Clone(m.journal), nil; kill {
		after.disk = m.disk.Cut(nil)
	} else {
		after.disk = m.disk.Cut(m.rnd)
	}
	after.open(false)
	return &after
}

// apply applies the rest of the journal in batches, with checkpoints between them.
func (m *machine) apply() {
	for m.applied < len(m.journal) {
		batch := m.journal[m.applied:min(len(m.journal), m.applied+1+m.rnd.IntN(4))]
		if i := slices.IndexFunc(batch, func(c Change) bool { return c.Kind == record.KindResize }); i == 0 {
			succeed(m.t, m.im.Resize(batch[0].Len, nil))
			batch = batch[:1]
		} else {
			if i > 0 {
				batch = batch[:i]
			}
			err := m.im.Apply(batch)
			for errors.Is(err, ErrNoSpace) {
				err = m.im.Apply(batch)
			}
			succeed(m.t, err)
		}
		at := m.applied
		if m.applied += len(batch); m.rnd.IntN(4) == 0 { // the applier runs ahead of a checkpoint
			succeed(m.t, m.im.Sync())
			m.checkpoint, m.stamp = at, m.im.SumsStamp()
		}
	}
}

func (m *machine) redo() {
	m.im.BeginRedo()
	m.apply()
	m.im.EndRedo()
}

// work adds n records and applies them.
func (m *machine) work(n int) {
	size := m.im.Size()
	for range n {
		c := anyChange(m.rnd, size)
		if m.rnd.IntN(25) == 0 {
			size += sector * (1 + m.rnd.Int64N(5))
			c = Change{Kind: record.KindResize, Len: size}
		}
		m.journal = append(m.journal, c)
	}
	m.apply()
}

func (m *machine) wantWhole() {
	m.t.Helper()
	if wantWhole(m.t, m.im, m.content(len(m.journal))); m.told != nil {
		m.t.Fatalf("false alarm at %v", m.told)
	}
}

// cutAtEachCall recovers from a cut before each call of m, and sometimes from cuts during that recovery.
func (m *machine) cutAtEachCall(depth int) {
	m.disk.Before = func(string, string) error {
		after := m.cut(m.rnd.IntN(3) == 0)
		if depth > 0 && m.rnd.IntN(4) == 0 {
			after.cutAtEachCall(depth - 1)
		}
		after.redo()
		after.wantWhole()
		return nil
	}
}

func TestPowerCutAtAnyCallLeavesNoFalseAlarmAndNoUncheckedBlock(t *testing.T) {
	for range 2 {
		m := newMachine(t)
		m.cutAtEachCall(1)
		for range 12 {
			m.work(1 + m.rnd.IntN(6))
			if b := m.rnd.Int64N(12); b < 4 { // a repair that was not needed, as after a vote
				succeed(t, m.im.Repair(b*block, m.content(m.applied)[b*block:][:block]))
			}
		}
		m.wantWhole()
	}
}

func TestFullDiskUnderTheImageLeavesNoFalseAlarm(t *testing.T) {
	m := newMachine(t)
	m.disk.Before = func(call, name string) error {
		if call == "write" && name == "image" && m.im.torn.left == 0 && m.rnd.IntN(4) == 0 {
			return syscall.ENOSPC
		}
		return nil
	}
	for range 100 {
		for range 4 {
			m.journal = append(m.journal, anyChange(m.rnd, firstSize))
		}
		m.apply()
		m.wantWhole()
	}
}

func TestRedoOfAPartialWriteDoesNotLaunderRot(t *testing.T) {
	for range 20 {
		m := newMachine(t)
		m.journal = []Change{write(0, fill(2*block, 1))}
		m.apply()
		succeed(t, m.im.Sync())
		m.checkpoint, m.stamp = 1, m.im.SumsStamp()
		m.journal = append(m.journal, write(sector, fill(sector, 2)), write(2*sector, fill(sector, 3)))
		applyAll(t, m.im, m.journal[1:1+m.rnd.IntN(3)]...)
		m = m.cut(false)
		rot(t, m.im, 7*sector)
		m.redo()
		wantDamage(t, m.im.ReadAt(make([]byte, 2*block), 0), blocks(0, 1))
		if d, _ := m.im.Digest(0, block); d.Bad != 1 || !slices.Equal(m.told, []record.Extent{blocks(0, 1)}) {
			t.Fatalf("digest %+v; OnDamage got %v", d, m.told)
		}
	}
}

func TestInterruptedRepairLeavesTheBlockDamagedOrRight(t *testing.T) {
	m := newMachine(t)
	applyAll(t, m.im, write(0, fill(block, 1)))
	rot(t, m.im, 0)
	succeed(t, m.im.MarkBad(0, 1), m.im.Sync())
	p := make([]byte, block)
	m.disk.Before = func(string, string) error {
		if err := m.cut(false).im.ReadAt(p, 0); err != nil {
			wantDamage(t, err, blocks(0, 1))
		} else if !slices.Equal(p, fill(block, 1)) {
			t.Fatal("wrong bytes pass")
		}
		return nil
	}
	succeed(t, m.im.Repair(0, fill(block, 1)))
	succeed(t, m.cut(false).im.ReadAt(p, 0))
}

// A resync writes without a journal, so a cut leaves a mix of old and new blocks and sums.
func TestInterruptedResyncFetchesWhatDisagreesWithItsSum(t *testing.T) {
	resync := func(im *Image, source []byte) {
		hashes, err := im.HashBlocks(nil, 0, im.Size(), block)
		if _, damaged := errors.AsType[*DamageError](err); !damaged {
			succeed(t, err)
		}
		for i, p := range slices.Collect(slices.Chunk(source, block)) {
			if hashes[i] != Hash(p) {
				applyAll(t, im, write(int64(i)*block, p))
			}
		}
		succeed(t, im.Sync())
	}
	for range 10 {
		m, source := newMachine(t), fill(firstSize, 9)
		m.disk.Before = func(string, string) error {
			after := m.cut(false)
			resync(after.im, source)
			wantWhole(t, after.im, source)
			return nil
		}
		resync(m.im, source)
	}
}

func TestFailingSumsNeverFailTheImage(t *testing.T) {
	m := newMachine(t)
	m.disk.Before = func(_, name string) error {
		if name != "image" {
			return syscall.ENOSPC
		}
		return nil
	}
	m.work(40)
	m.wantWhole()
	succeed(t, m.im.Sync())
	m.checkpoint, m.stamp = m.applied, m.im.SumsStamp()
	m = m.cut(false)
	succeed(t, m.im.ReadAt(make([]byte, m.im.Size()), 0), m.im.Adopt(0, m.im.Size()))
	m.wantWhole()
}

func TestPowerCutInTheRedoAfterAKillLeavesNoFalseAlarm(t *testing.T) {
	for range 30 {
		m := newMachine(t)
		for i, at := range []int64{0, 0, 1, 2} { // the redo of the first gives the block a content that it never had
			m.journal = append(m.journal, write(at*sector, fill(sector, byte(1+i))))
		}
		applyAll(t, m.im, m.journal...)
		m = m.cut(true)
		m.cutAtEachCall(0)
		m.redo()
	}
}

func TestNewImageIsRefusedUnlessItsDirectoryIsSynced(t *testing.T) {
	disk := sumstest.New()
	_, err := Open(Options{Path: "/images/db.img", Size: firstSize, OpenFile: func() (File, error) { return disk.Create("image") },
		SyncDir: func(dir string) error {
			if dir != "/images" {
				t.Errorf("Open syncs the directory %s", dir)
			}
			return syscall.EIO
		}})
	if !errors.Is(err, syscall.EIO) {
		t.Errorf("Open returned %v, want the directory's error", err)
	}
}

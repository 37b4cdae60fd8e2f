package space

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

const mib = 1 << 20

// disk is a volume and its image, which takes from a file system.
type disk struct {
	still image.SpaceNeed
	keeps bool // allocated blocks

	applied  record.Seq
	reported []replica.Space
	lines    []error
}

func (d *disk) Device() bool                       { return false }
func (d *disk) Size() int64                        { return 1 << 40 }
func (d *disk) SpaceNeed() (image.SpaceNeed, bool) { return d.still, true }
func (d *disk) KeepBlocks(keep bool)               { d.keeps = keep }

func (d *disk) Applied() record.Seq    { return d.applied }
func (d *disk) Space(s replica.Space)  { d.reported = append(d.reported, s) }
func (d *disk) Full(_ Part, err error) { d.lines = append(d.lines, err) }

// watched returns a watch of images on a file system of 1 GiB, with free bytes on it; the journal has a large
// one of its own.
func watched(free *int64, disks ...*disk) (*Watch, []*Account) {
	data := placeAt("/data", new(int64(1<<40)))
	stores := []*Store{{data, data}}
	w := &Watch{
		Volumes: len(disks), Logger: slog.New(slog.DiscardHandler),
		Stores: func() []*Store { return stores },
		Free:   func(string) (int64, error) { return *free, nil },
	}
	var accounts []*Account
	for _, d := range disks {
		d.still.FileSystem, d.still.Total = 7, 1<<30
		accounts = append(accounts, w.Add(d, stores[0], d, "/images"))
	}
	return w, accounts
}

// Each of several volumes with images on one file system promised all that was free there:
// together they filled it.
func TestImagesShareAFileSystemsFreeSpace(t *testing.T) {
	free := int64(900 * mib)
	thin := func() *disk { return &disk{still: image.SpaceNeed{Left: 1 << 40}} }
	one := thin()
	w, _ := watched(&free, one)
	w.Check()
	all := []*disk{thin(), thin(), thin()}
	w, accounts := watched(&free, all...)
	w.Check() // before that not all are known
	w.Check()
	var promised int64
	for _, d := range all {
		promised += d.reported[len(d.reported)-1].Image.Bytes
	}
	alone := one.reported[0].Image.Bytes
	if alone != free-ImageReserve(1<<30) || promised > alone/2 {
		t.Errorf("alone an image may take %d MiB, and three of them %d", alone/mib, promised/mib)
	}
	for _, r := range accounts[1:] {
		r.Close()
	}
	w.Check()
	if got := all[0].reported[len(all[0].reported)-1].Image.Bytes; got != alone {
		t.Errorf("the last one left may take %d MiB, want %d", got/mib, alone/mib)
	}
}

// A fully allocated image needs no space, and keeps its blocks when space is short.
func TestAllocatedImageNeedsNoSpace(t *testing.T) {
	free := int64(20 * mib)
	d := &disk{}
	w, _ := watched(&free, d)
	w.Check()
	if s := d.reported[0]; s.Image.Bytes != boundless || s.Free != free || !d.keeps {
		t.Errorf("with 20 MiB free it may take %d bytes, %d of records; it keeps its blocks: %v", s.Image.Bytes, s.Free, d.keeps)
	}
	free = 900 * mib
	w.Check()
	if d.keeps {
		t.Error("it keeps its blocks where there is space")
	}
}

// A write that runs out of space is reported to the state machine at once, and to the operator only once.
func TestWriteWithoutSpaceIsReportedAtOnceAndRetried(t *testing.T) {
	free := int64(900 * mib)
	d := &disk{still: image.SpaceNeed{Left: 1 << 40}}
	w, accounts := watched(&free, d)
	w.Check()
	tries := 0
	err := accounts[0].Await(t.Context(), func() error {
		if tries++; tries < 3 {
			return image.ErrNoSpace
		}
		if !accounts[0].Full(InImage) || d.reported[len(d.reported)-1].Free != 1 {
			t.Errorf("full: %v, reported %+v", accounts[0].Full(InImage), d.reported)
		}
		return nil
	})
	if err != nil || accounts[0].Full(InImage) || len(d.lines) != 2 || !errors.Is(d.lines[0], image.ErrNoSpace) || d.lines[1] != nil {
		t.Errorf("%v; full: %v, people read %v", err, accounts[0].Full(InImage), d.lines)
	}
	reported := len(d.reported)
	if w.Check(); len(d.reported) != reported+1 || d.reported[reported].Free == 1 {
		t.Error("the next look reports nothing, though it found space")
	}
	if w.Check(); len(d.reported) != reported+1 {
		t.Error("an unchanged state is reported again")
	}
}

// Bug: a disk that refused writes but showed free space, as under a quota, never counted as full.
func TestDiskThatRefusesWritesIsFull(t *testing.T) {
	free := int64(900 * mib)
	d := &disk{still: image.SpaceNeed{Left: 1 << 40}}
	w, accounts := watched(&free, d)
	full := func() bool {
		w.Check()
		return d.reported[len(d.reported)-1].Disk.Short()
	}
	for range 2 * retryChecks {
		accounts[0].Missing(InImage, image.ErrNoSpace)
		if first, second := full(), full(); !first || !second {
			t.Fatalf("the disk is not full between two retries: %+v", d.reported[len(d.reported)-1])
		}
	}
	if accounts[0].Found(InImage); full() {
		t.Error("the disk is still full after a write has succeeded")
	}
	accounts[0].Missing(InImage, image.ErrNoSpace)
	for range retryChecks {
		w.Check()
	}
	if full() {
		t.Error("the disk is still full although the write was given up")
	}
}

// An image under a symbolic link was taken to lie on the link's file system: the one that
// fills up was not looked at.
func TestFreeSpaceFollowsAnImageSymlink(t *testing.T) {
	far, link := t.TempDir(), filepath.Join(t.TempDir(), "vol0.img")
	if err := errors.Join(os.WriteFile(filepath.Join(far, "vol0"), nil, 0o600), os.Symlink(filepath.Join(far, "vol0"), link)); err != nil {
		t.Fatal(err)
	}
	free := int64(900 * mib)
	w, _ := watched(&free)
	w.Free = func(dir string) (int64, error) {
		if dir != far {
			t.Errorf("free space was asked of %s, want %s", dir, far)
		}
		return free, nil
	}
	w.Add(&disk{}, w.Stores()[0], &disk{}, DirOf(link)).Now()
}

// Each small change of the free space woke all volumes of a server at once: with 900 of them a command took
// four times as long.
func TestSmallChangeOfAmpleSpaceWakesOnlyWriters(t *testing.T) {
	free := int64(900 * mib)
	idle, busy := &disk{still: image.SpaceNeed{Left: 1 << 40}}, &disk{still: image.SpaceNeed{Left: 1 << 40}}
	w, _ := watched(&free, idle, busy)
	for _, step := range []struct {
		free       int64
		idle, busy int // reports received
	}{{900 * mib, 1, 1}, {890 * mib, 1, 2}, {700 * mib, 2, 3}, {40 * mib, 3, 4}, {38 * mib, 4, 5}} {
		free = step.free
		busy.applied++
		if w.Check(); len(idle.reported) != step.idle || len(busy.reported) != step.busy {
			t.Errorf("%d MiB free: the idle one was reported %d times and the busy one %d times, want %d and %d", free/mib, len(idle.reported), len(busy.reported), step.idle, step.busy)
		}
	}
}

// busy is an image that cannot say now how much it can grow.
type busy struct{ disk }

func (*busy) SpaceNeed() (image.SpaceNeed, bool) { return image.SpaceNeed{}, false }

func TestBusyImageGetsAShareOnAServerThatBeganWithoutVolumes(t *testing.T) {
	free, d := int64(900*mib), new(busy)
	w, _ := watched(&free)
	if got := w.Add(d, w.Stores()[0], d, "/images").Now().Image.Bytes; got != free-imageReserveMost {
		t.Errorf("it may take %d MiB of %d", got/mib, free/mib)
	}
}

func placeAt(dir string, free *int64) *Place {
	return &Place{Dir: dir, Space: func() (int64, int64, bool) { return *free, 64 * mib, false }, Total: func() int64 { return 0 }}
}

func TestVolumeDependsOnlyOnThePlacesOfItsStore(t *testing.T) {
	free, fast, slow := int64(900*mib), int64(900*mib), int64(900*mib)
	moved, other := &disk{}, &disk{}
	w, accounts := watched(&free, moved, other)
	accounts[0].MoveTo(&Store{Log: placeAt("/fast", &fast), Snapshots: placeAt("/slow", &slow)})
	for dir, free := range map[string]*int64{"/fast": &fast, "/slow": &slow} {
		*free = mib
		if got := accounts[0].Now().Disk; !got.Short() || got.Path != dir {
			t.Errorf("%s is full, but its volume sees %+v", dir, got)
		}
		if w.Check(); other.reported[len(other.reported)-1].Disk.Short() {
			t.Errorf("%s is full, and stops a volume of another store", dir)
		}
		*free = 900 * mib
	}
}

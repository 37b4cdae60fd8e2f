package relocate_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

const (
	thinDriveBytes = 4 << 30
	thinBytes      = 2 << 30
	// magnification makes a chunk take 32 MiB of a drive.
	magnification = 512
)

// thinLab is a lab whose server a has three drives on which images take much space.
type thinLab struct {
	lab
	rack    *diskstest.Rack
	install int // counts the replacements of a
}

var thinDisks = []string{"d0", "d1", "d2"}

// slowOpener takes a while to open an image, as a real disk does.
type slowOpener struct{ diskstest.Host }

func (h slowOpener) OpenImage(o image.Options) (*image.Image, error) {
	time.Sleep(50 * time.Millisecond)
	return h.Host.OpenImage(o)
}

func onThinDrives(t *testing.T, servers int, test func(l *thinLab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &thinLab{}
		l.mountEmptyDrives()
		l.Cluster = servertest.NewMemCluster(t, servers, func(o *server.Options) {
			if o.Volumes = nil; o.ID.String() != "a" {
				return
			}
			o.DataDir += fmt.Sprint("/", l.install)
			o.Rand = rand.Uint64
			o.DiskHost = slowOpener{l.rack.Host(o.Files)}
			for _, name := range thinDisks {
				o.Disks = append(o.Disks, disks.Config{Name: name, Path: "/" + name})
			}
		})
		for i := range servers {
			l.Start(i)
		}
		test(l)
	})
}

func (l *thinLab) mountEmptyDrives() {
	l.rack = diskstest.NewRack()
	for _, name := range thinDisks {
		l.rack.Mount("/"+name, diskstest.NewDrive(thinDriveBytes).Magnified(magnification))
	}
}

// used returns the fraction of one of a's disks that is in use.
func (l *thinLab) used(disk string) float64 {
	d, _ := l.Servers[0].Disks().Get(disk)
	return 1 - float64(d.FreeBytes)/thinDriveBytes
}

// moves returns how many images have changed their disk.
func (l *thinLab) moves() (n int) {
	for _, e := range l.Servers[0].EventLog(l.T.Context(), new(client.EventQuery), true).Servers[0].Events {
		if e.Kind == client.EventRelocated {
			n++
		}
	}
	return n
}

// thinVolume grows by one chunk with each write.
type thinVolume struct {
	*servertest.Conn
	name   string
	chunks int64
}

func (l *thinLab) createThin(name string) *thinVolume {
	l.Must(l.Operator(0).Create(l.T.Context(), name, client.CreateRequest{SizeBytes: thinBytes, Servers: []string{"a"}}))
	return &thinVolume{Conn: l.ConnectTo(0, name), name: name}
}

func (v *thinVolume) share() float64 {
	return float64(v.chunks*chunkBytes*magnification) / thinDriveBytes
}

// grow reports whether the write has ended within a second.
func (v *thinVolume) grow() bool {
	select {
	case err := <-v.Begin(volume.OpWrite, v.chunks*chunkBytes, chunk(byte(v.chunks+1)), 0):
		v.Cluster.Must(nil, err)
		v.chunks++
		return true
	case <-time.After(time.Second):
		return false
	}
}

// Nine volumes, which are promised one and a half times the disks, grow at random until a write waits.
func TestNoWriteWaitsWhileAnotherDiskCouldTakeACopy(t *testing.T) {
	onThinDrives(t, 1, func(l *thinLab) {
		seed := seeds.Next(t)
		l.T.Logf("seed %d", seed)
		rng := rand.New(rand.NewPCG(seed, 0))
		var all []*thinVolume
		for i := range 9 {
			all = append(all, l.createThin(fmt.Sprint("v", i)))
		}
		// The volumes of one disk grow first, and the others are busy in turns.
		growing := slices.Clone(all)
		rng.Shuffle(len(growing), func(i, j int) { growing[i], growing[j] = growing[j], growing[i] })
		slices.SortStableFunc(growing, func(a, b *thinVolume) int { return int(l.diskOf(a.name)[1]) - int(l.diskOf(b.name)[1]) })
		var v *thinVolume
		for waits := false; !waits; time.Sleep(2 * time.Second) {
			i := min(int(2*rng.ExpFloat64()), len(growing)-1)
			v = growing[i]
			if waits = !v.grow(); v.chunks*chunkBytes*magnification == thinBytes {
				growing = slices.Delete(growing, i, i+1)
			}
		}
		// A disk could take a copy if that leaves it a tenth of its space beside the reserve, which is a sixteenth.
		full := l.diskOf(v.name)
		for _, c := range all {
			for _, disk := range thinDisks {
				if l.diskOf(c.name) == full && l.used(disk)+c.share() < 0.83 {
					l.T.Errorf("a write waits for %s, although %s, which is %.2f full, could take %s with %.2f", full, disk, l.used(disk), c.name, c.share())
				}
			}
		}
		moves := l.moves()
		l.T.Logf("%d moves; the disks are %.2f, %.2f and %.2f full", moves, l.used("d0"), l.used("d1"), l.used("d2"))
		if moves == 0 || moves > 2*len(all) {
			l.T.Errorf("%d moves for %d copies", moves, len(all))
		}
		if time.Sleep(time.Minute); l.moves() != moves {
			l.T.Errorf("%d further moves, although nothing has grown", l.moves()-moves)
		}
		for _, c := range all {
			l.awaitOnly(c.name, l.diskOf(c.name))
			for i := range c.chunks {
				c.WantRead(i*chunkBytes, chunk(byte(i+1)))
			}
		}
	})
}

func TestCopyLeavesADiskThatAnotherProgramHasFilled(t *testing.T) {
	onThinDrives(t, 1, func(l *thinLab) {
		c := l.create("a")
		full := l.diskOf("v")
		l.rack.At("/" + full).Fill(0)
		l.await("the copy has moved", func() bool { return l.diskOf("v") != full })
		c.Write(0, chunk(3))
		c.Close()
		l.awaitOnly("v", l.diskOf("v"))
		l.wantWhole("v", 3, 1)
	})
}

// Bug: the volumes were opened at the same time, and each found the same disk the emptiest.
func TestReplacedServerSpreadsItsCopies(t *testing.T) {
	onThinDrives(t, 3, func(l *thinLab) {
		names := []string{"u", "v", "w", "x", "y", "z"}
		for _, name := range names {
			l.Must(l.Operator(1).Create(l.T.Context(), name, client.CreateRequest{SizeBytes: 4 * chunkBytes, Servers: []string{"b", "c", "a"}}))
		}
		l.Kill(0)
		l.install++
		l.mountEmptyDrives()
		l.Start(0)
		copies := map[string]int{}
		for _, name := range names {
			l.await(name+" is back", func() bool { return l.volume(name) != nil })
			copies[l.diskOf(name)]++
		}
		if copies["d0"] != 2 || copies["d1"] != 2 {
			l.T.Errorf("the disks have got %v copies", copies)
		}
	})
}

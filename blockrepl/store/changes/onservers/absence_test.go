package onservers

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/scrub"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	block  = changes.BlockBytes
	missed = 140 // records; the master may keep up to 128, whatever its budget
)

// lab is a cluster that keeps next to no records, counts the reads of its images, and knows what its volume holds.
type lab struct {
	*servertest.Cluster
	disks []*vfs.MemFS // nil unless they can lose their power
	rnd   *rand.Rand
	want  []byte
	read  atomic.Int64
	// writesLeft, if positive, counts down the writes to the image of server c, of which the last one fails.
	writesLeft atomic.Int64
}

type watchedFile struct {
	image.File
	l      *lab
	server record.ServerID
}

func (f watchedFile) ReadAt(p []byte, off int64) (int, error) {
	f.l.read.Add(int64(len(p)))
	return f.File.ReadAt(p, off)
}

func (f watchedFile) WriteAt(p []byte, off int64) (int, error) {
	if f.server.String() == "c" && f.l.writesLeft.Add(-1) == 0 {
		return 0, syscall.EIO
	}
	return f.File.WriteAt(p, off)
}

// inLab runs f with three servers in sync, whose volume is full.
func inLab(t *testing.T, size int64, powerCuts bool, f func(*testing.T, *lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{rnd: servertest.Seeded(t)}
		watch := func(o *server.Options) {
			files, id := o.Files.(datadirtest.Files), o.ID
			o.OpenImage = func(i image.Options) (*image.Image, error) {
				i.OpenFile = func() (image.File, error) {
					f, err := files.Image(i.Path)
					return watchedFile{f, l, id}, err
				}
				return image.Open(i)
			}
		}
		if powerCuts {
			l.Cluster, l.disks = servertest.MemCluster(t, 3, watch)
		} else {
			l.Cluster = servertest.NewMemCluster(t, 3, watch)
		}
		defer l.KillAll()
		l.Volume.Size = size
		l.Volume.Keep = 1
		l.Volume.OnDegraded = roster.Majority
		l.Start(0, 1, 2)
		l.want = bytes.Repeat([]byte("old."), int(size/4))
		conn := l.Connect(0, "client")
		conn.Write(0, l.want)
		l.Must(nil, conn.Close())
		l.settle(0, 1, 2)
		f(t, l)
	})
}

// settle waits until the servers are in sync, compares their images with the truth, and has them take a checkpoint.
func (l *lab) settle(which ...int) {
	l.T.Helper()
	for _, i := range which {
		l.Await(i, "in sync", func(s client.VolumeStatus) bool {
			return slices.Contains(s.InSync, l.Addrs[i].ID.String()) && (s.State == client.StateHealthy || s.State == client.StateDegraded)
		})
	}
	l.EqualImages(which...)
	before := l.read.Load()
	for _, i := range which {
		got := make([]byte, len(l.want))
		if err := errors.Join(l.Vol(i).Image.ReadAt(got, 0), l.Vol(i).Checkpoint()); err != nil || !bytes.Equal(got, l.want) {
			l.T.Fatalf("the image of server %d is not what was written (%v)", i, err)
		}
	}
	synctest.Wait()
	l.read.Store(before)
}

// scatter writes or trims n random sectors through a server.
func (l *lab) scatter(at, n int) {
	conn := l.Connect(at, "client")
	var done []<-chan error
	for _, sector := range l.rnd.Perm(len(l.want) / 512)[:n] {
		p, kind := l.want[sector*512:][:512], volume.OpWrite
		if copy(p, servertest.Noise(l.rnd, 512)); l.rnd.IntN(8) == 0 {
			clear(p)
			kind = volume.OpTrim
		}
		done = append(done, conn.Begin(kind, int64(sector)*512, p, 512))
	}
	for _, d := range done {
		l.Must(nil, <-d)
	}
	l.Must(nil, conn.Close())
}

// miss writes until the other servers have dropped the records that an absent one needs.
func (l *lab) miss(others ...int) {
	before := l.Status(others[0]).Last
	l.scatter(others[0], missed)
	l.settle(others...)
	for _, i := range others {
		l.Await(i, "trimmed", func(s client.VolumeStatus) bool { return s.FirstKept > before+1 })
	}
}

// returns starts c, and reports whether its resync has read no more than a few times the blocks that it has missed.
func (l *lab) returns(master int) (cheap bool) {
	l.T.Helper()
	l.read.Store(0)
	l.Start(2)
	l.Await(master, "c in sync", func(s client.VolumeStatus) bool { return slices.Contains(s.InSync, "c") })
	read := l.read.Load()
	l.T.Logf("%d blocks were read", read/block)
	l.settle(master, 2)
	return read <= 4*missed*block
}

// interrupt lets the image of c fail in the middle of its resync, and kills c.
func (l *lab) interrupt() {
	l.writesLeft.Store(missed / 2)
	l.Start(2)
	l.Await(2, "failed", func(s client.VolumeStatus) bool { return s.State == client.StateFailed })
	l.Kill(2)
}

func (l *lab) promote(i int) {
	l.Must(l.Promote(i, replica.Promote{}))
	l.Await(i, "master", func(s client.VolumeStatus) bool { return s.Role == "master" })
}

func (l *lab) disk(i int) vfs.FS { return l.Options(i).Files.(datadirtest.Files).FS }

func (l *lab) changesDir() string { return datadir.ChangesDir(l.Options(0).DataDir) }

// overwrite changes a file of a server that is off.
func (l *lab) overwrite(i int, path string, off int64, p []byte) {
	f, err := l.disk(i).OpenReadWrite(path, "test")
	if err == nil {
		_, err = f.WriteAt(p, off)
		err = errors.Join(err, f.Sync(), f.Close())
	}
	l.Must(nil, err)
}

// runOldVersion leaves a stopped server's journal as 0.4.0 would.
func (l *lab) runOldVersion(i int, id record.VolumeID) {
	o := l.Options(i)
	j, err := o.OpenJournal(journal.Options{Dir: datadir.JournalDir(o.DataDir)})
	l.Must(nil, err)
	log, err := j.Log(id)
	l.Must(nil, err)
	l.Must(log.Write(journal.Batch{Meta: []journal.MetaOp{{Key: "tracked", Value: []byte("earlier")}}}))
	l.Must(nil, j.Close())
}

func TestCopyThatReturnsAfterKeepReadsWhatHasChanged(t *testing.T) {
	restartMaster := func(l *lab, meanwhile func(record.VolumeID)) {
		id := l.Vol(0).UUID()
		l.Stop(0, true)
		meanwhile(id)
		l.Start(0)
		l.settle(1, 0)
		l.promote(0)
	}
	for name, c := range map[string]struct {
		meanwhile func(l *lab, image string)
		master    int
		cheap     bool
	}{
		"at once":                     {func(*lab, string) {}, 0, true},
		"after a restart of a master": {func(l *lab, _ string) { restartMaster(l, func(record.VolumeID) {}) }, 0, true},
		"interrupted, under a new master": {func(l *lab, _ string) {
			l.interrupt()
			l.promote(1)
		}, 1, true},
		"under a master that was copied anew": {func(l *lab, image string) {
			l.Stop(1, false)
			l.overwrite(1, image, 0, make([]byte, len(l.want)))
			l.Must(nil, l.disk(1).RemoveAll(l.changesDir()))
			l.Must(nil, l.Forget(0, "b", true))
			l.Start(1)
			l.settle(1, 0)
			l.promote(1)
		}, 1, true},
		"with another image": {func(l *lab, image string) { l.overwrite(2, image, 0, make([]byte, len(l.want))) }, 0, false},
		"interrupted, with another image": {func(l *lab, image string) {
			l.interrupt()
			l.overwrite(2, image, block, make([]byte, len(l.want)-2*block))
		}, 0, false},
		"after 0.4.0 has run on the master": {func(l *lab, _ string) { restartMaster(l, func(id record.VolumeID) { l.runOldVersion(0, id) }) }, 0, false},
		"after the master has lost its record": {func(l *lab, _ string) {
			restartMaster(l, func(record.VolumeID) { l.Must(nil, l.disk(0).RemoveAll(l.changesDir())) })
		}, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, 3<<20, false, func(t *testing.T, l *lab) {
				image := l.Vol(2).Path()
				l.Stop(2, false)
				l.miss(0, 1)
				c.meanwhile(l, image)
				if cheap := l.returns(c.master); cheap != c.cheap {
					t.Errorf("the resync has relied on the record of changes: %v, want %v", cheap, c.cheap)
				}
			})
		})
	}
}

// backUp returns a function that puts the present content of a stopped server's image and sums back.
func (l *lab) backUp(i int, image string) (restore func()) {
	disk, sums := l.disk(i), datadir.SumsDir(l.Options(i).DataDir)
	names, err := disk.List(sums)
	l.Must(nil, err)
	paths := []string{image}
	for _, name := range names {
		paths = append(paths, filepath.Join(sums, name))
	}
	contents := map[string][]byte{}
	for _, path := range paths {
		f, err := disk.Open(path)
		l.Must(nil, err)
		contents[path], err = io.ReadAll(f)
		l.Must(nil, errors.Join(err, f.Close()))
	}
	return func() {
		l.Must(nil, errors.Join(disk.RemoveAll(sums), disk.MkdirAll(sums, 0o700)))
		for path, content := range contents {
			l.overwrite(i, path, 0, content)
		}
	}
}

// fill overwrites n blocks through server a.
func (l *lab) fill(first, n int) {
	p := l.want[first*block:][:n*block]
	copy(p, servertest.Noise(l.rnd, len(p)))
	conn := l.Connect(0, "client")
	conn.Write(int64(first*block), p)
	l.Must(nil, conn.Close())
}

// The old copy fits its own sums, and differs only in a sample that the resync overwrites anyway.
func TestOldImageWithItsSumsIsNotPatched(t *testing.T) {
	inLab(t, 3<<20, false, func(t *testing.T, l *lab) {
		image := l.Vol(2).Path()
		l.Stop(2, false)
		restore := l.backUp(2, image)
		l.Start(2)
		l.settle(0, 1, 2)
		l.fill(100, 50)
		l.settle(0, 1, 2)
		l.Stop(2, false)
		l.fill(100, 1)
		l.miss(0, 1)
		l.interrupt()
		restore()
		if l.returns(0) {
			t.Error("the resync has relied on the record of changes")
		}
	})
}

// The wrong block may be in a base, and any copy may make the next one.
func TestEveryCopyRecordsAnOutvotedBlock(t *testing.T) {
	inLab(t, 1<<20, false, func(t *testing.T, l *lab) {
		st := l.Vol(0).State()
		wrong := moment{epochs.Point{Epoch: st.Epoch, Seq: st.Committed}, slices.Clone(l.want)}
		lost := wrong.content[100*block:][:block]
		clear(lost)
		l.Must(nil, l.Vol(2).Image.Repair(100*block, lost))
		l.Must(l.Vol(0).Scrubber.Verify(t.Context(), scrub.VerifyOptions{Reach: func(int64) {}}))
		l.settle(0, 1, 2)
		for i := range 3 {
			if !l.vouches(i, wrong) {
				t.Errorf("server %d cannot say what has changed", i)
			}
		}
	})
}

func TestScrubFollowsAResyncThatReliedOnTheRecord(t *testing.T) {
	inLab(t, 1<<20, false, func(t *testing.T, l *lab) {
		image := l.Vol(2).Path()
		l.Stop(2, false)
		l.miss(0, 1)
		l.returns(0)
		l.Kill(2)
		l.overwrite(2, image, 100*block+7, []byte("rot"))
		l.Start(2)
		time.Sleep(2 * time.Minute)
		first := l.Vol(2).Scrubber.Status()
		if first.Checked.IsZero() || first.RepairedBlocks != 1 {
			t.Fatalf("two minutes after the resync and a crash: %+v", first)
		}
		time.Sleep(3 * time.Minute)
		if later := l.Vol(2).Scrubber.Status(); later.Checked != first.Checked {
			t.Errorf("another scrub has ended at %v", later.Checked)
		}
	})
}

// moment is the volume's content after a record.
type moment struct {
	at      epochs.Point
	content []byte
}

// vouches compares a server's answer with the truth. It returns false if the server has none.
func (l *lab) vouches(i int, m moment) bool {
	view, err := l.Vol(i).ChangesSince(m.at)
	if errors.Is(err, changes.ErrUnknown) {
		return false
	}
	l.Must(nil, err)
	defer view.Close()
	patched := slices.Clone(m.content)
	for x, err := range view.Extents(0, int64(len(l.want))) {
		if errors.Is(err, changes.ErrUnknown) {
			return false
		}
		copy(patched[x.Lo:x.Hi], l.want[x.Lo:])
	}
	if !bytes.Equal(patched, l.want) {
		l.T.Fatalf("server %d omits a block that has changed since %v", i, m.at)
	}
	return true
}

// tear damages or removes one file of a stopped server's record.
func (l *lab) tear(i int) {
	disk := l.disk(i)
	volumes, _ := disk.List(l.changesDir())
	dir := filepath.Join(l.changesDir(), volumes[0])
	names, _ := disk.List(dir)
	slices.Sort(names)
	path := filepath.Join(dir, names[l.rnd.IntN(len(names))])
	if info, err := disk.Stat(path); err == nil && info.Size() > 0 && l.rnd.IntN(3) > 0 {
		l.overwrite(i, path, l.rnd.Int64N(info.Size()), []byte("torn"))
	} else if err := disk.Remove(path); !errors.Is(err, os.ErrNotExist) {
		l.Must(nil, err)
	}
}

func (l *lab) cutPower(i int) {
	after := l.disks[i].CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: l.rnd.IntN(101), RNG: l.rnd})
	l.Kill(i)
	l.disks[i] = after
}

// In each round a server loses its power, masters too, and misses more than is kept. It may lose its power again during
// its resync. The last rounds also tear the files of its record.
func TestRecordsOfChangesOutlivePowerCutsAndAbsences(t *testing.T) {
	const rounds, harmless = 8, 5
	inLab(t, 1<<20, true, func(t *testing.T, l *lab) {
		var past []moment
		for round := range rounds {
			st := l.Vol(0).State()
			past = append(past, moment{epochs.Point{Epoch: st.Epoch, Seq: st.Committed}, slices.Clone(l.want)})
			order := l.rnd.Perm(3)
			victim := order[0]
			l.scatter(order[1], 10)
			l.cutPower(victim)
			if round >= harmless {
				l.tear(victim)
			}
			l.miss(order[1:]...)
			for range l.rnd.IntN(3) {
				l.Hasty = true
				l.Start(victim)
				l.Hasty = false
				time.Sleep(time.Duration(l.rnd.IntN(3)) * time.Millisecond)
				l.cutPower(victim)
			}
			l.Start(victim)
			l.AwaitHealthy(0, 1, 2)
			l.settle(0, 1, 2)
			for i := range 3 {
				for _, m := range past {
					if !l.vouches(i, m) && round < harmless {
						t.Fatalf("round %d: server %d cannot say what has changed since %v", round, i, m.at)
					}
				}
			}
			time.Sleep(5 * time.Minute) // virtual time, in which the master forgets that the server has failed
		}
		other := past[0]
		other.at.Epoch.Counter += 100
		if l.vouches(0, other) {
			t.Error("a number of another history is accepted")
		}
	})
}

package usage

import (
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// host has the disks data, which holds the journal, and slow.
type host struct {
	hang     chan struct{} // if not nil, slow waits for it
	used     atomic.Int64
	measures atomic.Int64 // of slow
}

func (h *host) Disks() []client.DiskStatus {
	return []client.DiskStatus{{Name: "data", Path: "/data", State: client.DiskOK}, {Name: "slow", Path: "/slow", State: client.DiskOK}}
}

func (h *host) Copies() []Copy {
	return []Copy{{Disk: "data", SizeBytes: 700, UsedBytes: 100}, {Disk: "data", SizeBytes: 800, UsedBytes: 50}, {}}
}

func (h *host) Measure(d client.DiskStatus) (Reading, error) {
	r := Reading{Store: Store{ID: d.Path, Total: 10000}, Free: 9000 - h.used.Load(), Removed: 7}
	if d.State == client.DiskJournal {
		r.Journal, r.Snapshots = 30, 20
	}
	if d.Name == "slow" && h.hang != nil {
		h.measures.Add(1)
		<-h.hang
	}
	return r, nil
}

func (h *host) meter(dir string) *Meter {
	began := time.Now()
	return New(Options{Server: h, Jobs: jobs.New(slog.New(slog.DiscardHandler)), Data: dir, JournalDir: "/data", Files: unsynced{}, Logger: slog.New(slog.DiscardHandler), Clock: func() time.Duration { return time.Since(began) }})
}

// unsynced spares the host's disk hundreds of fsyncs.
type unsynced struct{ datadir.OSFiles }

type unsyncedFile struct{ datadir.File }

func (unsyncedFile) Sync() error      { return nil }
func (unsynced) SyncDir(string) error { return nil }
func (u unsynced) Create(path string) (datadir.File, error) {
	f, err := u.OSFiles.Create(path)
	return unsyncedFile{f}, err
}

// run starts a server for some samples, each after a growth of step, and returns the growth that it then reports.
func (h *host) run(t *testing.T, dir string, samples int, step int64) int64 {
	m := h.meter(dir)
	m.FollowGrowth()
	m.Jobs.Start()
	defer m.Jobs.Stop()
	for synctest.Wait(); samples > 0; samples-- {
		h.used.Add(step)
		synctest.Sleep(sampleEvery)
	}
	return m.Disks(t.Context())[0].GrowthBytes
}

func TestJournalCountsTowardTheDiskThatItShares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := new(host).meter("").Disks(t.Context())
		want := client.DiskSpace{SizeBytes: 10000, FreeBytes: 9000, ImageBytes: 150, SnapshotBytes: 20, JournalBytes: 30, RemovedBytes: 7, OtherBytes: 793, PromisedBytes: 1500}
		if len(got) != 2 || got[0].DiskSpace != want || got[0].Copies != 2 || got[1].JournalBytes != 0 {
			t.Errorf("got %+v, want first %+v", got, want)
		}
		m := new(host).meter("")
		m.JournalDir = "/fast"
		if got = m.Disks(t.Context()); len(got) != 3 || got[2].State != client.DiskJournal || got[2].JournalBytes != 30 || got[0].JournalBytes != 0 {
			t.Errorf("got %+v, want a disk for the journal", got)
		}
	})
}

func TestHungDiskDelaysOneCallAndCostsOneGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := new(host)
		m := h.meter("")
		m.Disks(t.Context())
		h.hang = make(chan struct{})
		began := time.Now()
		for range 5 {
			if got := m.Disks(t.Context()); got[1].FreeBytes != 9000 {
				t.Errorf("got %+v, want the last figures", got[1])
			}
		}
		if took := time.Since(began); took > measureWait || h.measures.Load() != 1 {
			t.Errorf("%d measurements took %v", h.measures.Load(), took)
		}
		time.Sleep(hangsAfter)
		if got := m.Disks(t.Context()); got[0].State != client.DiskOK || got[1].State != client.DiskFailed || got[1].SizeBytes != 0 {
			t.Errorf("got %+v, want only the second to fail", got)
		}
		close(h.hang)
		synctest.Wait()
		if got := m.Disks(t.Context()); got[1].State != client.DiskOK {
			t.Errorf("got %+v after it has recovered", got[1])
		}
	})
}

func TestGrowthCoversTheLastDayOfRunningTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, dir := new(host), t.TempDir()
		if got := h.run(t, dir, samplesMin-1, 10); got != 0 {
			t.Errorf("got %d from less than six hours", got)
		}
		time.Sleep(1000 * time.Hour) // the server is down, or its clock has jumped
		if got := h.run(t, dir, 1, 10); got != 360 {
			t.Errorf("got %d after a restart, want 360", got)
		}
		if got := h.run(t, dir, samplesMax+5, 1); got != 144 {
			t.Errorf("got %d after another day, want 144", got)
		}
	})
}

func TestGrowthFileIsReadOrIgnored(t *testing.T) {
	released, err := os.ReadFile("testdata/growth-1.json")
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]int64{string(released): 36, string(released[:50]): 0, `{"version":2}`: 0, "null": 0} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, growthFile), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			if got := new(host).run(t, dir, 0, 0); got != want {
				t.Errorf("%s: got %d, want %d", text, got, want)
			}
		})
	}
}

func TestDirectoriesOfOneFileSystemAreOneStore(t *testing.T) {
	a, b := FileSystemOf(t.TempDir()), FileSystemOf(t.TempDir())
	if other := FileSystemOf("/proc"); a.ID == "" || a.ID != b.ID || a.ID == other.ID {
		t.Errorf("got %+v and %+v, and %+v for another", a, b, other)
	}
}

func TestHourGrowthCoversTheLastSixIntervals(t *testing.T) {
	for want, s := range map[int64]series{0: nil, 5: {1, 6}, 60: {0, 100, 110, 120, 130, 140, 150, 160}} {
		if got := s.hourGrowth(); got != want {
			t.Errorf("%v: got %d, want %d", s, got, want)
		}
	}
}

package standby_test

import (
	"context"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

var (
	idleVolumes = flag.Int("idle-volumes", 1, "the number of volumes in TestIdleVolumesCostNextToNothing")
	idleLength  = flag.Duration("idle-length", 64*time.Minute, "for how long they are idle on one server; 24h includes the daily requests")
)

// bill counts the requests of two sites.
type bill struct {
	mu     sync.Mutex
	began  time.Time
	counts map[item]int
}

// item is one kind of request.
type item struct {
	site, verb, dir string
	perVolume       bool
}

func (b *bill) add(site, verb, name string) {
	words := strings.Split(name, "/")
	it := item{site: site, verb: verb, dir: words[0]}
	if len(words) > 2 {
		it.dir = words[2]
	}
	it.perVolume = len(words) > 1 && slices.Contains([]string{"volumes", "heads", "descriptions"}, words[0])
	b.mu.Lock()
	defer b.mu.Unlock()
	b.counts[it]++
}

func (b *bill) reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.began, b.counts = time.Now(), map[item]int{}
}

// monthly returns Amazon's price in dollars for 30 days like the time since reset: that of the requests which do not
// depend on the number of volumes, and that of the others for each volume.
func (b *bill) monthly(t *testing.T, volumes int) (shared, each float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	price := map[string]float64{"GET": 0.0004 / 1000, "PUT": 0.005 / 1000, "LIST": 0.005 / 1000}
	for _, it := range slices.SortedFunc(maps.Keys(b.counts), func(a, b item) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) }) {
		dollars := float64(b.counts[it]) * price[it.verb] * 30 * 24 / time.Since(b.began).Hours()
		t.Logf("%v: %d requests, $%.3f a month", it, b.counts[it], dollars)
		if it.perVolume {
			each += dollars / float64(volumes)
		} else {
			shared += dollars
		}
	}
	t.Logf("a month costs $%.2f, and $%.4f for each volume", shared, each)
	return shared, each
}

// billed is a store whose requests are counted.
type billed struct {
	objstore.Store
	bill *bill
	site string
}

func (s billed) Put(ctx context.Context, name string, b []byte, once bool) error {
	s.bill.add(s.site, "PUT", name)
	return s.Store.Put(ctx, name, b, once)
}

func (s billed) Swap(ctx context.Context, name string, b []byte, tag string) (string, error) {
	s.bill.add(s.site, "PUT", name)
	return s.Store.Swap(ctx, name, b, tag)
}

func (s billed) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	s.bill.add(s.site, "GET", name)
	return s.Store.Get(ctx, name, bytesMax)
}

func (s billed) GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error) {
	s.bill.add(s.site, "GET", name)
	return s.Store.GetRange(ctx, name, off, n)
}

func (s billed) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	s.bill.add(s.site, "GET", name)
	return s.Store.Load(ctx, name, bytesMax)
}

func (s billed) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	s.bill.add(s.site, "LIST", dir)
	return s.Store.List(ctx, dir, after, visit)
}

func (s billed) Dirs(ctx context.Context, dir string) ([]string, error) {
	s.bill.add(s.site, "LIST", dir)
	return s.Store.Dirs(ctx, dir)
}

// billedSites runs f on two sites with the default settings, an encrypted bucket, and followed volumes.
func billedSites(t *testing.T, servers, volumes int, f func(w *world, b *bill, names []string)) {
	b := &bill{counts: map[item]int{}}
	w := &world{tune: func(s *site, o *server.Options) {
		o.Archive = &uploader.Options{Store: billed{o.Archive.Store, b, s.name}, Key: make(archive.Key, archive.KeyBytes), Keep: retention.Keep{Age: 720 * time.Hour}}
		o.PeerTimeout = time.Minute // the links' heartbeats dominate the cost of virtual time
	}}
	w.begin(t, 1, servers, func(w *world) {
		var names []string
		for i := range volumes {
			name := fmt.Sprint("v", i)
			names = append(names, name)
			w.a.create(name, 1<<20)
			w.a.put(name, 1, 0)
			w.a.snapshot(name, client.SnapshotRequest{Name: "first"})
		}
		w.b.follow(client.FollowRequest{})
		for _, name := range names {
			w.b.awaitFollowed(w.a, name)
		}
		time.Sleep(2 * time.Minute)
		b.reset()
		f(w, b, names)
	})
}

// Virtual hours are dear with six servers, so only the sites of one server show the rare requests.
func TestIdleVolumesCostNextToNothing(t *testing.T) {
	t.Run("three servers", func(t *testing.T) { checkIdleCost(t, 3, 2*time.Minute, 12) })
	t.Run("one server", func(t *testing.T) { checkIdleCost(t, 1, *idleLength, 4) })
}

func checkIdleCost(t *testing.T, servers int, length time.Duration, dollarsMax float64) {
	billedSites(t, servers, *idleVolumes, func(w *world, b *bill, names []string) {
		time.Sleep(length)
		shared, each := b.monthly(w.t, len(names))
		if total := shared + 500*each; total > dollarsMax {
			w.t.Errorf("500 idle volumes and their standbys cost $%.2f a month", total)
		}
		if st := w.b.status(names[0]).Standby; st.Late || st.LagSeconds > 0 || st.SilentSeconds > 70 {
			w.t.Errorf("the standby of an idle source: %+v", st)
		}
		began := time.Now()
		w.a.put(names[0], 2, 0)
		w.b.awaitFollowed(w.a, names[0])
		if took := time.Since(began); took > 25*time.Second {
			w.t.Errorf("the next write took %v to the standby", took)
		}
	})
}

// One PUT and one GET every ten seconds would cost $1.40.
func TestBusyVolumesCostLittleMoreThanTheirRecords(t *testing.T) {
	billedSites(t, 3, 1, func(w *world, b *bill, names []string) {
		for i := range 36 {
			for _, name := range names {
				w.a.put(name, uint16(2+i), 0)
			}
			time.Sleep(5 * time.Second)
			if st := w.b.status(names[0]).Standby; i > 5 && time.Since(st.Time) > 25*time.Second {
				w.t.Fatalf("the standby of a busy source: %+v", st)
			}
		}
		if shared, each := b.monthly(w.t, len(names)); shared > 15 || each > 2 {
			w.t.Errorf("a month costs $%.2f, and $%.2f for each busy volume", shared, each)
		}
	})
}

// refusing is a store whose policy forbids some objects.
type refusing struct {
	objstore.Store
	refuses func(name string) bool
}

func (s refusing) check(name string) error {
	if s.refuses(name) {
		return fmt.Errorf("%s: %w", name, fs.ErrPermission)
	}
	return nil
}

func (s refusing) Put(ctx context.Context, name string, b []byte, once bool) error {
	if err := s.check(name); err != nil {
		return err
	}
	return s.Store.Put(ctx, name, b, once)
}

func (s refusing) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	b, _, err := s.Load(ctx, name, bytesMax)
	return b, err
}

func (s refusing) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	if err := s.check(name); err != nil {
		return nil, "", err
	}
	return s.Store.Load(ctx, name, bytesMax)
}

// afterRefusal has the store refuse a directory to some sites. It then writes to a followed volume, and calls check seven
// minutes later.
func afterRefusal(t *testing.T, dir string, sites []string, check func(w *world)) {
	var refuses atomic.Bool
	w := &world{tune: func(s *site, o *server.Options) {
		o.Archive.Store = refusing{o.Archive.Store, func(name string) bool {
			return refuses.Load() && slices.Contains(sites, s.name) && strings.Contains(name, dir)
		}}
	}}
	w.begin(t, 1, 1, func(w *world) {
		w.a.create("db", 1<<20)
		w.a.put("db", 1, 0)
		w.b.follow(client.FollowRequest{})
		w.b.awaitFollowed(w.a, "db")
		time.Sleep(3 * time.Minute)
		refuses.Store(true)
		w.a.put("db", 2, 0)
		time.Sleep(7 * time.Minute)
		check(w)
	})
}

func TestHeartbeatsHideNoLag(t *testing.T) {
	afterRefusal(t, "/records/", []string{"one"}, func(w *world) {
		w.b.want("db", "", row(1))
		if st := w.b.status("db").Standby; !st.Late || st.LagSeconds <= 300 || w.a.volume("db").Archived().Failure == "" {
			w.t.Errorf("the standby: %+v; its source: %+v", st, w.a.volume("db").Archived())
		}
	})
}

func TestBackupsGoOnBehindRefusedHeartbeatsButAreNotConfirmed(t *testing.T) {
	afterRefusal(t, "heartbeats/", []string{"one", "two"}, func(w *world) {
		w.b.want("db", "", row(2))
		source := w.a.volume("db")
		if st := source.Archived(); st.HasAll(uint64(source.State().Committed)) || !strings.Contains(st.Failure, "heartbeat") {
			w.t.Errorf("the source: %+v, %+v", st, st.Description)
		}
	})
}

func TestSourceIsNotTakenForGoneBehindRefusedHeartbeats(t *testing.T) {
	afterRefusal(t, "heartbeats/", []string{"two"}, func(w *world) {
		w.b.want("db", "", row(2))
		if st := w.b.status("db"); !st.Standby.Late || !strings.Contains(st.Reason, "cannot read the heartbeats") {
			w.t.Errorf("the standby: %s; %+v", st.Reason, st.Standby)
		}
		a := &archive.Archive{Store: w.b.Servers[0].Uploader().Options().Store, Volume: w.a.volume("db").UUID()}
		if seen, err := inventory.Seen(w.t.Context(), a); !objstore.IsRefusal(err) {
			w.t.Errorf("the sign of life for `backup remove`: %v, %v", seen, err)
		}
	})
}

func TestStandbyOfALostSourceReadsItLessAndLess(t *testing.T) {
	b := &bill{counts: map[item]int{}}
	w := &world{tune: func(s *site, o *server.Options) { o.Archive.Store = billed{o.Archive.Store, b, s.name} }}
	w.begin(t, 1, 1, func(w *world) {
		w.a.create("db", 1<<20)
		w.a.put("db", 1, 0)
		w.b.follow(client.FollowRequest{})
		w.b.awaitFollowed(w.a, "db")
		time.Sleep(time.Minute)
		w.a.killAll()
		time.Sleep(20 * time.Minute)
		b.reset()
		time.Sleep(20 * time.Minute)
		if _, each := b.monthly(w.t, 1); each > 0.1 || !w.b.status("db").Standby.Late {
			w.t.Errorf("it costs $%.2f a month, and says %+v", each, w.b.status("db").Standby)
		}
		w.b.faults(archivetest.Faults{ListLag: time.Hour}) // which must not hide the heartbeat
		w.a.startAll()
		time.Sleep(time.Minute)
		began := time.Now()
		w.a.put("db", 2, 0)
		time.Sleep(30 * time.Second)
		if st := w.b.status("db").Standby; st.SilentSeconds > time.Since(began).Seconds() {
			w.t.Errorf("after the source's return: %+v", st)
		}
	})
}

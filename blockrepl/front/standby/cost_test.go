package standby_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/volume/archiver"
)

var (
	idleVolumes = flag.Int("idle-volumes", 2, "the number of volumes in TestIdleVolumesCostNextToNothing")
	idleLength  = flag.Duration("idle-length", 2*time.Hour, "for how long they are idle on one server; 24h includes the daily requests")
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
	archive.Store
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

func (s billed) List(ctx context.Context, dir, after string, visit func(archive.Object) error) error {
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
		o.Archive = &archiver.Options{Store: billed{o.Archive.Store, b, s.name}, Key: make(archive.Key, archive.KeyBytes), Keep: archive.Keep{Age: 720 * time.Hour}}
		o.PeerTimeout = time.Minute // the links' heartbeats dominate the cost of virtual time
	}}
	w.begin(t, 1, servers, func(w *world) {
		var names []string
		for i := range volumes {
			name := fmt.Sprint("v", i)
			names = append(names, name)
			w.a.create(name, 1<<20)
			w.a.put(name, 1, 0)
			w.a.snapshot(name, client.BookmarkRequest{Name: "first"})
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
	t.Run("three servers", func(t *testing.T) { checkIdleCost(t, 3, 5*time.Minute) })
	t.Run("one server", func(t *testing.T) { checkIdleCost(t, 1, *idleLength) })
}

func checkIdleCost(t *testing.T, servers int, length time.Duration) {
	billedSites(t, servers, *idleVolumes, func(w *world, b *bill, names []string) {
		time.Sleep(length)
		shared, each := b.monthly(w.t, len(names))
		if total := shared + 500*each; total > 4*float64(servers) {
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

// refusing is a store that refuses the writes of some objects.
type refusing struct {
	archive.Store
	refuses func(name string) bool
}

func (s refusing) Put(ctx context.Context, name string, b []byte, once bool) error {
	if s.refuses(name) {
		return fmt.Errorf("the store refuses %s", name)
	}
	return s.Store.Put(ctx, name, b, once)
}

func TestHeartbeatsHideNoLag(t *testing.T) {
	for dir, check := range map[string]func(st *client.StandbyStatus, content stamps) bool{
		"/records/": func(st *client.StandbyStatus, content stamps) bool {
			return st.Late && st.LagSeconds > 300 && content == row(1)
		},
		"heartbeats/": func(_ *client.StandbyStatus, content stamps) bool { return content == row(2) },
	} {
		t.Run("the store refuses "+dir, func(t *testing.T) {
			var from sync.Map
			w := &world{tune: func(_ *site, o *server.Options) {
				o.Archive.Store = refusing{o.Archive.Store, func(name string) bool { _, on := from.Load(dir); return on && strings.Contains(name, dir) }}
			}}
			w.begin(t, 1, 1, func(w *world) {
				w.a.create("db", 1<<20)
				w.a.put("db", 1, 0)
				w.b.follow(client.FollowRequest{})
				w.b.awaitFollowed(w.a, "db")
				time.Sleep(3 * time.Minute)
				from.Store(dir, nil)
				w.a.put("db", 2, 0)
				time.Sleep(8 * time.Minute)
				if st := w.b.status("db").Standby; !check(st, w.b.content("db", "")) || w.a.volume("db").Archived().Failure == "" {
					w.t.Errorf("the standby: %+v; its source: %+v", st, w.a.volume("db").Archived())
				}
			})
		})
	}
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

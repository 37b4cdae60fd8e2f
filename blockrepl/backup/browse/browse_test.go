package browse_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/browse"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/nbd"
)

const (
	size = 8 << 20
	// place is where the tests write, and far from the start, which remains a hole.
	place = 6 << 20
)

func newBucket() *archivetest.Bucket {
	return &archivetest.Bucket{Rand: rand.New(rand.NewPCG(1, 1)), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
}

// inCluster runs f with a library on one server that archives into a bucket.
func inCluster(t *testing.T, bucket *archivetest.Bucket, f func(c *servertest.Cluster, l *browse.Library)) {
	with := func(o *server.Options) {
		o.Rand = rand.Uint64 // so that two clusters have different volumes
		o.Archive = &uploader.Options{Store: bucket.At(0), Key: bytes.Repeat([]byte{7}, archive.KeyBytes), Every: 2 * time.Second, Bases: 24 * time.Hour,
			Audit: 10 * time.Minute}
	}
	servertest.InBubble(t, 1, with, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = size
		c.Start(0)
		f(c, browse.New(c.Servers[0], slog.New(slog.DiscardHandler)))
	})
}

// put writes a word, and returns its number once the archive has it.
func put(c *servertest.Cluster, word string) string {
	cl := c.Connect(0, "db1")
	cl.Write(place, []byte(word))
	number := c.Status(0).Committed
	cl.Close()
	c.AwaitArchive(0)
	return fmt.Sprint(number)
}

func open(t *testing.T, l *browse.Library, name, at string) *browse.Disk {
	t.Helper()
	d, err := l.Open(t.Context(), name, at)
	if err != nil {
		t.Fatalf("open %s at %q: %v", name, at, err)
	}
	return d
}

func wantWord(t *testing.T, d *browse.Disk, word string) {
	t.Helper()
	got := make([]byte, len(word))
	if err := d.ReadAt(t.Context(), got, place); err != nil || string(got) != word || d.Size != size {
		t.Errorf("%s has %q in %d bytes, %v; want %q", d.Pin, got, d.Size, err, word)
	}
}

func TestEveryKindOfMomentOpensAndItsPinStays(t *testing.T) {
	bucket, pins := newBucket(), map[string]string{}
	var id string
	inCluster(t, bucket, func(c *servertest.Cluster, l *browse.Library) {
		put(c, "the first base")
		first := put(c, "one")
		put(c, "two")
		c.Snapshot(0, "monday")
		put(c, "six")
		then := time.Now().Format(time.RFC3339Nano)
		time.Sleep(2 * time.Minute) // virtual time, in which the snapshot is described
		put(c, "ten")
		for at, word := range map[string]string{first: "one", "monday": "two", then: "six", "-1m": "six", "": "ten"} {
			d := open(c.T, l, "vol0", at)
			wantWord(c.T, d, word)
			pins[d.Pin] = word
			d.Close()
		}
		put(c, "new")
		d := open(c.T, l, "vol0", "")
		wantWord(c.T, d, "new")
		list, err := d.Extents(c.T.Context(), 0, size, 100)
		if err != nil || len(list) < 2 || !list[0].Hole || !list[0].Zero || list[0].Len > place || list[1].Hole {
			c.T.Errorf("block status: got %+v, %v; want a hole and then data", list, err)
		}
		d.Submit(c.T.Context(), &nbd.Write{Op: nbd.OpZero, Len: 512, Done: func(done error) { err = done }})
		if !errors.Is(err, syscall.EPERM) {
			c.T.Errorf("a write: got %v, want EPERM", err)
		}
		id = c.Vol(0).UUID().String()
	})
	bucket.SetFaults(archivetest.Faults{ListLag: -time.Hour}, 0)          // virtual time begins again, so the objects lie in the future
	inCluster(t, bucket, func(c *servertest.Cluster, l *browse.Library) { // it never had the volume
		for pin, word := range pins {
			d := open(c.T, l, "vol0", pin)
			wantWord(c.T, d, word)
			d.Close()
		}
		wantWord(c.T, open(c.T, l, id[:8], ""), "new")
	})
}

func TestRemovedVolumeOpensByNameAndID(t *testing.T) {
	inCluster(t, newBucket(), func(c *servertest.Cluster, l *browse.Library) {
		ctx, op := c.T.Context(), c.Operator(0)
		c.Must(op.Create(ctx, "db", client.CreateRequest{SizeBytes: size}))
		for _, day := range []string{"mon", "tue"} {
			c.PutDay("db", day, day)
			time.Sleep(2 * time.Minute) // virtual time, in which the archive gets the day
		}
		id := c.Servers[0].Volume("db").UUID().String()
		c.Must(op.Remove(ctx, "db", client.RemoveRequest{Disconnect: true, NoMajority: true}))
		time.Sleep(2 * time.Minute) // virtual time, in which the removal is described
		for _, x := range []struct{ name, at, want string }{{"db", "", "tue"}, {id, "", "tue"}, {"db", "mon", "mon"}, {"db", "-5m", "mon"}} {
			d, got := open(c.T, l, x.name, x.at), make([]byte, len(x.want))
			if err := d.ReadAt(ctx, got, 0); err != nil || string(got) != x.want {
				c.T.Errorf("%s at %q has %q, %v; want %q", x.name, x.at, got, err, x.want)
			}
			d.Close()
		}
	})
}

func TestBadRequestsNameTheirCause(t *testing.T) {
	inCluster(t, newBucket(), func(c *servertest.Cluster, l *browse.Library) {
		put(c, "the first base")
		number, id := put(c, "one"), c.Vol(0).UUID().String()
		for _, x := range []struct{ name, at, want string }{
			{"vol1", "", `has no volume "vol1"`},
			{"vol0", "friday", "friday"},
			{"vol0", "?!", "want a snapshot's name"},
			{"vol0", "999", "does not have record number 999"},
			{"vol0", "1999-01-01T00:00", "vol0"},
			{"vol0", "a~b", "UUID~NUMBER~SUM"},
			{"vol0", id + "~" + number + "~1", "no longer has the backed-up state"}, // as after records were abandoned
		} {
			if _, err := l.Open(c.T.Context(), x.name, x.at); err == nil || !strings.Contains(err.Error(), x.want) {
				c.T.Errorf("%s at %q: got %v, want %q", x.name, x.at, err, x.want)
			}
		}
	})
}

func TestOpenBackupsAreBoundedAndLinger(t *testing.T) {
	bucket := newBucket()
	inCluster(t, bucket, func(c *servertest.Cluster, l *browse.Library) {
		put(c, "the first base")
		var disks []*browse.Disk
		for range browse.OpenMax {
			disks = append(disks, open(c.T, l, "vol0", put(c, "old")))
		}
		open(c.T, l, "vol0", disks[0].Pin).Close() // a further connection is no further backup
		put(c, "new")
		if _, err := l.Open(c.T.Context(), "vol0", ""); !errors.Is(err, browse.ErrBusy) {
			c.T.Errorf("one more: got %v, want ErrBusy", err)
		}
		disks[1].Close()
		d := open(c.T, l, "vol0", "")
		wantWord(c.T, d, "new")
		d.Close()

		bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0)
		d = open(c.T, l, "vol0", d.Pin)
		wantWord(c.T, d, "new")
		d.Close()
		time.Sleep(2 * time.Minute) // virtual time
		if _, err := l.Open(c.T.Context(), "vol0", d.Pin); err == nil {
			c.T.Error("a backup without clients is still open")
		}
	})
}

func TestReadsFailWithTheCauseAndRecover(t *testing.T) {
	bucket := newBucket()
	inCluster(t, bucket, func(c *servertest.Cluster, l *browse.Library) {
		put(c, "one")
		second, third := open(c.T, l, "vol0", put(c, "two")), open(c.T, l, "vol0", put(c, "six"))
		wantError := func(d *browse.Disk, cause string) {
			c.T.Helper()
			if err := d.ReadAt(c.T.Context(), make([]byte, 3), place); !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), cause) {
				c.T.Errorf("got %v, want EIO because %s", err, cause)
			}
		}
		bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0)
		wantError(second, "the archive is away")
		bucket.SetFaults(archivetest.Faults{Hang: 100}, 0)
		wantError(second, "does not answer")
		bucket.SetFaults(archivetest.Faults{}, 0)
		wantWord(c.T, second, "two")

		bucket.Lose("records/", func(names []string) []string { return names })
		wantError(third, "there is no such object")
	})
}

// The servers replace a base whose objects are lost, and the same state can then be read from the new base.
func TestOpenBackupMovesToAnotherBase(t *testing.T) {
	bucket := newBucket()
	inCluster(t, bucket, func(c *servertest.Cluster, l *browse.Library) {
		put(c, "one")
		put(c, "two")
		d := open(c.T, l, "vol0", "")
		bucket.Lose("records/", func(names []string) []string { return names })
		time.Sleep(25 * time.Minute) // virtual time, for an audit and a base
		wantWord(c.T, d, "two")
	})
}

func TestPruningSparesAnOpenBackup(t *testing.T) {
	for _, elsewhere := range []bool{false, true} {
		bucket := newBucket()
		inCluster(t, bucket, func(c *servertest.Cluster, l *browse.Library) {
			ctx := c.T.Context()
			o := *c.Servers[0].Uploader().Options()
			o.Bases = time.Minute
			o.Keep = retention.Keep{Age: time.Minute, Count: 1, Elsewhere: elsewhere}
			c.Servers[0].Uploader().Use(&o)
			expire := func() {
				for range 4 {
					time.Sleep(10 * time.Minute) // virtual time, and longer in all than one pin counts
					put(c, "new")
				}
				if !elsewhere {
					return
				}
				catalog, err := inventory.ReadCatalog(ctx, o.Store, o.Key)
				c.Must(nil, err)
				pruner := &retention.Pruner{Store: o.Store, Key: o.Key, Age: time.Minute, Wait: time.Minute}
				c.Must(nil, pruner.Prune(ctx, catalog.Entries)[0].Err)
			}
			put(c, "the first base")
			d := open(c.T, l, "vol0", put(c, "old"))
			expire()
			wantWord(c.T, d, "old")
			d.Close()
			expire()
			if _, err := l.Open(ctx, "vol0", d.Pin); err == nil {
				c.T.Errorf("elsewhere is %v, and the closed backup has not expired", elsewhere)
			}
		})
	}
}

package pacer_test

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

const (
	sourceBytes = 72 << 20 // for about ten rests, since the last one is not waited for
	perMiB      = 4 * time.Millisecond
	perWrite    = 250 * time.Microsecond
)

// device is one queue, in which a copier's reads and a client's writes take turns.
type device struct {
	diskstest.Host
	queue  chan struct{}
	slow   atomic.Bool   // large reads of images take time
	ready  chan struct{} // they wait until it is closed
	writes atomic.Int64

	// Guarded by queue: the span of the copy, and the client's writes at its ends.
	read          int64
	began, ended  time.Time
	before, after int64
}

type deviceFile struct {
	image.File
	d *device
}

func (d *device) OpenImage(o image.Options) (*image.Image, error) {
	img, err := d.Host.OpenImage(o) // creates the file
	if err != nil {
		return nil, err
	}
	o.Create, o.Size = false, img.Size()
	o.OpenFile = func() (image.File, error) {
		f, err := d.Host.Open(o.Path)
		return deviceFile{f, d}, err
	}
	if err := img.Close(); err != nil {
		return nil, err
	}
	return image.Open(o)
}

func (f deviceFile) ReadAt(p []byte, off int64) (int, error) {
	if d := f.d; d.slow.Load() && len(p) >= 256<<10 {
		<-d.ready
		d.queue <- struct{}{}
		if d.read == 0 {
			d.began, d.before = time.Now(), d.writes.Load()
		}
		time.Sleep(perMiB * time.Duration(len(p)) >> 20)
		d.read, d.ended, d.after = d.read+int64(len(p)), time.Now(), d.writes.Load()
		<-d.queue
	}
	return f.File.ReadAt(p, off)
}

// write writes one block after the other, on average at most one in every, until stop is called.
func (d *device) write(conn *servertest.Conn, every time.Duration) (stop func()) {
	var running sync.WaitGroup
	var over atomic.Bool
	running.Go(func() {
		for next := time.Now(); !over.Load(); next = next.Add(every) {
			time.Sleep(time.Until(next))
			d.queue <- struct{}{}
			time.Sleep(perWrite)
			<-d.queue
			conn.Write(0, []byte("quiet"))
			d.writes.Add(1)
		}
	})
	return func() { over.Store(true); running.Wait() }
}

// Each copier runs on a real server, in virtual time, beside a client of another volume.
func TestCopiersYieldToAQuietNeighbour(t *testing.T) {
	for name, start := range map[string]func(c *servertest.Cluster){
		"a disk drain": func(c *servertest.Cluster) {
			disk := c.Servers[0].Disks().Of(c.Servers[0].Volume("source").Local().Image)
			c.Must(c.Operator(0).DrainDisk(c.T.Context(), client.DiskDrainRequest{Server: "a", Disk: disk}))
		},
		"a plain clone": func(c *servertest.Cluster) {
			c.Must(c.Operator(0).Clone(c.T.Context(), "source", client.CloneRequest{At: "full", To: "clone"}, func(client.WorkStatus) {}))
		},
		"a verify": func(c *servertest.Cluster) {
			c.Must(c.Operator(0).Verify(c.T.Context(), "source", client.VerifyRequest{}))
		},
		"a base": nil, // it starts with the server
	} {
		t.Run(name, func(t *testing.T) {
			copier, writer := beside(t, start, 0)
			light, _ := beside(t, start, 10*time.Millisecond)
			t.Logf("a steady writer keeps %.2f, and the copier %.2f; beside 100 writes a second it keeps %.2f", writer, copier, light)
			if writer < .45 || copier < .35 || light < .7 {
				t.Fail()
			}
		})
	}
}

func TestImportDoesNotYieldToItself(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.AwaitHealthy(0)
		for _, identity := range []string{volume.ImportIdentity, "client"} {
			conn := c.Connect(0, identity)
			for range 20 {
				conn.Write(0, []byte("quiet"))
				time.Sleep(10 * time.Millisecond)
			}
			if got, want := c.Vol(0).Share.Populate.Crowded(), identity == "client"; got != want {
				t.Errorf("an import yields to the writes of %q: %v, want %v", identity, got, want)
			}
			conn.Close()
		}
	})
}

// beside returns the parts of the device's time that a copier and a client get.
func beside(t *testing.T, start func(*servertest.Cluster), every time.Duration) (copier, writer float64) {
	rack, store := diskstest.NewRack(), archivetest.NewRemoteStore(t)
	rack.Add("/mnt/d0", 8<<30)
	rack.Add("/mnt/d1", 8<<30)
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		d := &device{queue: make(chan struct{}, 1), ready: make(chan struct{})}
		c.Change = func(o *server.Options) {
			d.Host = rack.Host(o.Files)
			o.Volumes, o.DiskHost, o.Disks = nil, d, []disks.Config{{Name: "d0", Path: "/mnt/d0"}, {Name: "d1", Path: "/mnt/d1"}}
			if d.slow.Load() {
				o.Archive = &uploader.Options{Store: store, Every: time.Second, Bases: time.Hour}
			}
		}
		c.Start(0)
		c.Must(c.Operator(0).Create(t.Context(), "source", client.CreateRequest{SizeBytes: sourceBytes}))
		c.Must(c.Operator(0).Create(t.Context(), "quiet", client.CreateRequest{SizeBytes: 64 << 10, Backup: new(false)})) // its base would be a second copier
		source, block := c.ConnectTo(0, "source"), servertest.Noise(servertest.Seeded(t), 4096)
		for off := int64(0); off < sourceBytes; off += 1 << 20 {
			source.Write(off, bytes.Repeat(block, 1<<20/len(block))) // no zeroes, because copiers skip them
		}
		c.Must(c.Operator(0).Snapshot(t.Context(), "source", client.SnapshotRequest{Name: "full"}))
		time.Sleep(2 * time.Second) // those writes no longer count
		d.slow.Store(true)
		if start == nil {
			c.Stop(0, false)
			c.Start(0)
		}
		stop := d.write(c.ConnectTo(0, "quiet"), every)
		time.Sleep(100 * time.Millisecond)
		close(d.ready)
		if start != nil {
			start(c)
		}
		for end, read := time.Now().Add(10*time.Second), int64(0); read < sourceBytes; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Errorf("the copier has read %d bytes", read)
				break
			}
			d.queue <- struct{}{}
			read = d.read
			span := d.ended.Sub(d.began).Seconds()
			copier, writer = float64(read>>20)*perMiB.Seconds()/span, float64(d.after-d.before)*perWrite.Seconds()/span
			<-d.queue
		}
		stop()
		// A server that stops waits for its reads on a lock, during which virtual time stands still. So let them end.
		d.slow.Store(false)
		time.Sleep(time.Second)
	})
	return copier, writer
}

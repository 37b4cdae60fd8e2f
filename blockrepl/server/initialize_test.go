package server_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// gated is an image file whose first write waits.
type gated struct {
	image.File
	once  *sync.Once
	began chan struct{} // closed by the first write
	open  chan struct{} // closed by the test
}

func (f gated) WriteAt(p []byte, off int64) (int, error) {
	f.once.Do(func() {
		close(f.began)
		<-f.open
	})
	return f.File.WriteAt(p, off)
}

// twoWithContent starts a and b whose images hold something; b's is opened by openB
// when that is not nil.
func twoWithContent(t *testing.T, openB func(path string) (image.File, error)) (c *cluster, from string) {
	c = newCluster(t, 2, nil)
	c.Change = func(o *Options) {
		if openB == nil || o.ID.String() != "b" {
			return
		}
		o.OpenImage = func(i image.Options) (*image.Image, error) {
			i.OpenFile = func() (image.File, error) { return openB(i.Path) }
			return image.Open(i)
		}
	}
	r := servertest.Seeded(t)
	from = filepath.Join(t.TempDir(), "disk.img")
	for _, path := range []string{c.imagePath(0), c.imagePath(1), from} {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, servertest.Noise(r, servertest.VolumeSize), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.Start(0, 1)
	c.AwaitLinks(0, 1)
	return c, from
}

// With an init under way on each server the resync from the one that was done first
// wrote to the image that the other one was still writing: the data written last
// stayed in an image that counted as in sync.
func TestInitOnEveryServerLeavesOneVolume(t *testing.T) {
	gate := gated{once: new(sync.Once), began: make(chan struct{}), open: make(chan struct{})}
	c, from := twoWithContent(t, func(path string) (image.File, error) {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		g := gate
		g.File = f
		return g, err
	})
	open := sync.OnceFunc(func() { close(gate.open) })
	defer open()
	late := make(chan error, 1)
	go func() {
		_, err := populate.Init(t.Context(), c.Servers[1], c.Vol(1), client.InitRequest{Content: client.InitCopy, From: from})
		late <- err
	}()
	<-gate.began
	if _, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), client.InitRequest{Content: client.InitKeep}); err != nil {
		t.Fatal(err)
	}
	c.Await(0, "refused by b", func(s VolumeStatus) bool {
		return strings.Contains(s.Reason, "`blockrepl volume init` is preparing the server's image")
	})
	if st := c.Status(1); st.Resync != nil {
		t.Errorf("b is being resynced while its image is filled: %+v", st.Resync)
	}
	open()
	if err := <-late; client.OutcomeOf(err) != client.OutcomeIncomplete || !strings.Contains(err.Error(), "exists on a") {
		t.Errorf("init b: %v; want it incomplete, because it has written, and the server that has the volume", err)
	}
	c.AwaitHealthy(0, 1)
	c.EqualImages(0, 1)
}

// A server joins the volume after an init of its own that failed in the middle.
func TestServerJoinsAfterItsInitFailed(t *testing.T) {
	c, from := twoWithContent(t, nil)
	if _, err := populate.Init(t.Context(), c.Servers[1], c.Vol(1), client.InitRequest{Content: client.InitCopy, From: from + "x"}); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("init b from a missing file: %v", err)
	}
	if _, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), client.InitRequest{Content: client.InitKeep}); err != nil {
		t.Fatal(err)
	}
	c.AwaitHealthy(0, 1)
	c.EqualImages(0, 1)
}

// Before the first checkpoint nobody missed the image: one of zeroes was made in its place,
// believed, and served.
func TestMissingImageAfterInitIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		if err := os.MkdirAll(filepath.Dir(c.imagePath(0)), 0o755); err != nil {
			t.Fatal(err)
		}
		precious := bytes.Repeat([]byte("precious"), servertest.VolumeSize/8)
		if err := os.WriteFile(c.imagePath(0), precious, 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		if _, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), client.InitRequest{Content: client.InitKeep}); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0)
		c.Kill(0)
		if err := os.Rename(c.imagePath(0), c.imagePath(0)+".away"); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		if st := c.Status(0); st.State != StateFailed || !strings.Contains(st.Reason, "mount its disk") {
			t.Fatalf("without the image it is %s: %s", st.State, st.Reason)
		}
		if err := os.Rename(c.imagePath(0)+".away", c.imagePath(0)); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0)
		c.Connect(0, "client").WantRead(0, precious[:4096])
	})
}

// Nothing was noted of the image before the first write: another one in its place was
// taken for it.
func TestImageSwappedAfterInitIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		if err := os.MkdirAll(filepath.Dir(c.imagePath(0)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(c.imagePath(0), bytes.Repeat([]byte("precious"), servertest.VolumeSize/8), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		if _, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), client.InitRequest{Content: client.InitKeep}); err != nil {
			t.Fatal(err)
		}
		c.Await(0, "a checkpoint", func(s VolumeStatus) bool { return s.Checkpoint > 0 })
		c.Kill(0)
		if err := os.WriteFile(c.imagePath(0), bytes.Repeat([]byte("another."), servertest.VolumeSize/8), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		c.Await(0, "not believed", func(s VolumeStatus) bool { return s.State == StateDiverged })
	})
}

// A single server creates its volume at the first start, so init --from was always refused.
func TestInitFillsAnUnwrittenVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, servertest.Patient)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		r := servertest.Seeded(t)
		dir := t.TempDir()
		fill := func(i int, name string, content []byte) error {
			path := filepath.Join(dir, name)
			if err := os.WriteFile(path, content, 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := populate.Init(t.Context(), c.Servers[i], c.Vol(i), client.InitRequest{Content: client.InitCopy, From: path})
			return err
		}
		wrong, right := servertest.Noise(r, servertest.VolumeSize), append(make([]byte, 4<<20), servertest.Noise(r, 4<<20+1234)...)
		if err := errors.Join(fill(1, "wrong", wrong), fill(0, "right", right)); err != nil {
			t.Fatal(err)
		}
		c.Await(1, "free", func(s VolumeStatus) bool { return s.Holder == "" })
		cl := c.Connect(1, "db1")
		cl.WantRead(0, append(right, make([]byte, servertest.VolumeSize-len(right))...))
		c.EqualImages(0, 1)

		cl.Write(0, []byte("x"))
		cl.Close()
		if err := fill(0, "late", wrong); !errors.Is(err, replica.ErrRefused) || !strings.Contains(err.Error(), `"db1" has written`) {
			t.Errorf("init after a client has written: %v", err)
		}
		if got := c.Connect(0, "db1").Read(0, 1); string(got) != "x" {
			t.Errorf("what the client has written is %q", got)
		}
	})
}

func TestInitDoesNotFillAVolumeCreatedWithContent(t *testing.T) {
	c, from := twoWithContent(t, nil)
	if _, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), client.InitRequest{Content: client.InitKeep}); err != nil {
		t.Fatal(err)
	}
	c.AwaitHealthy(0, 1)
	_, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), client.InitRequest{Content: client.InitCopy, From: from})
	if !errors.Is(err, replica.ErrRefused) || !strings.Contains(err.Error(), "created with content") {
		t.Errorf("got %v, want it refused", err)
	}
}

package server_test

import (
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// hungMount blocks the calls below dir until repaired is closed.
type hungMount struct {
	datadir.OSFiles
	dir      string
	repaired chan struct{}
}

func (m hungMount) touch(path string) {
	if strings.HasPrefix(path, m.dir) {
		<-m.repaired
	}
}

func (m hungMount) Free(dir string) (int64, error) {
	m.touch(dir)
	return m.OSFiles.Free(dir)
}

func (m hungMount) Open(path string) (datadir.File, error) {
	m.touch(path)
	return m.OSFiles.Open(path)
}

func (m hungMount) openImage(o image.Options) (*image.Image, error) {
	m.touch(o.Path)
	return image.Open(o)
}

// Bug: a hung file system below one image kept the server from starting any volume.
func TestServerStartsBesideAHungFileSystem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mount := hungMount{dir: t.TempDir(), repaired: make(chan struct{})}
		hangs := false
		c := newDiskCluster(t, 1, func(o *Options) {
			section := o.Volumes[0]
			section.Name, section.Image = "configured", filepath.Join(mount.dir, "configured")
			o.Volumes = append(o.Volumes, section)
			if hangs {
				o.Files, o.OpenImage = mount, mount.openImage
			}
		})
		await := func(name string, state client.VolumeState) {
			t.Helper()
			for began := time.Now(); servertest.StatusOf(c.Servers[0].Volume(name)).State != state; time.Sleep(time.Second) {
				if time.Since(began) > 2*time.Minute {
					t.Fatalf("%s does not become %s", name, state)
				}
			}
		}
		c.Start(0)
		if err := c.create(0, "created", client.CreateRequest{SizeBytes: servertest.VolumeSize, Image: filepath.Join(mount.dir, "created")}); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"vol0", "configured", "created"} {
			await(name, StateHealthy)
			c.ConnectTo(0, name).Write(0, []byte(name))
		}
		c.Stop(0, true)

		hangs = true
		repair := sync.OnceFunc(func() { close(mount.repaired) })
		defer repair()
		defer time.AfterFunc(10*disks.Patiently, repair).Stop() // ends a start that waits
		began := time.Now()
		c.Start(0)
		await("vol0", StateHealthy)
		c.ConnectTo(0, "vol0").Write(0, []byte("works"))
		if took := time.Since(began); took >= 2*disks.Patiently {
			t.Fatalf("the first write came after %v, want one wait of %v", took, disks.Patiently)
		}
		await("created", StateFailed)
		repair()
		for _, name := range []string{"configured", "created"} {
			await(name, StateHealthy)
			c.ConnectTo(0, name).WantRead(0, []byte(name))
		}
	})
}

// The file system answers each probe, and hangs only when the image is opened.
func TestServerStartsBesideAnImageWhoseOpenHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mount := hungMount{dir: t.TempDir(), repaired: make(chan struct{})}
		mount.dir = filepath.Join(mount.dir, "mount") // it does not exist, so it is not taken for the journal's file system
		c := newDiskCluster(t, 1, func(o *Options) {
			section := o.Volumes[0]
			section.Name, section.Image = "configured", filepath.Join(mount.dir, "configured")
			o.Volumes = append(o.Volumes, section)
			o.OpenImage = mount.openImage
		})
		const hang = time.Hour
		repair := sync.OnceFunc(func() { close(mount.repaired) })
		defer repair()
		defer time.AfterFunc(hang, repair).Stop() // ends a start that waits
		began := time.Now()
		c.Start(0)
		if took := time.Since(began); took == 0 || took >= hang {
			t.Fatalf("the start took %v, want it to wait for the image and then give up", took)
		}
		c.ConnectTo(0, "vol0").Write(0, []byte("works"))
	})
}

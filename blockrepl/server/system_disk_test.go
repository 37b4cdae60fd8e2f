package server_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"golang.org/x/sys/unix"
)

// takeAllSpace acts like a program whose log takes every free byte of the file systems.
func takeAllSpace(t *testing.T, dirs map[string]string) {
	t.Helper()
	for _, dir := range dirs {
		f, err := os.CreateTemp(dir, "log")
		if err != nil {
			t.Fatal(err)
		}
		for at, step := int64(0), int64(16<<20); step >= 4096; {
			switch err := unix.Fallocate(int(f.Fd()), 0, at, step); {
			case err == nil:
				at += step
			case errors.Is(err, unix.ENOSPC):
				step /= 2
			case !errors.Is(err, unix.EINTR):
				t.Fatal(err)
			}
		}
		f.Close()
	}
}

func TestFullSystemDiskStopsNeitherWritesNorATakeover(t *testing.T) {
	system, large := map[string]string{}, map[string]string{}
	for _, id := range []string{"a", "b", "c"} {
		system[id], large[id] = smallFS(t), smallFS(t)
	}
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 3, func(o *server.Options) {
			o.Volumes, o.OpenJournal = nil, nil // journals with their real reserve and ballast
			o.DataDir = filepath.Join(system[o.ID.String()], "data")
			o.Disks = []disks.Config{{Name: "d0", Path: large[o.ID.String()]}}
		})
		c.Start(0, 1, 2)
		time.Sleep(5 * time.Second) // until the links are up
		c.Must(c.Operator(0).Create(t.Context(), "vol0", client.CreateRequest{SizeBytes: 8 << 20, Servers: []string{"a", "b"}, Witnesses: []string{"c"}, OnDegraded: "majority"}))
		c.AwaitHealthy(0, 1, 2)
		time.Sleep(5 * time.Second) // the journals make their ballast
		rnd := servertest.Seeded(t)
		write := func(i int) {
			t.Helper()
			takeAllSpace(t, system)
			time.Sleep(2 * time.Second) // the servers notice
			conn, data := c.Connect(i, "vm"), servertest.Noise(rnd, 256<<10)
			defer conn.Close()
			conn.Write(0, data)
			conn.WantRead(0, data)
			conn.Leave()
		}
		for round := range 20 { // enough votes to need new blocks several times
			write(round % 2)
			c.Must(c.Promote(1-round%2, replica.Promote{}))
			c.AwaitHealthy(0, 1)
		}
		takeAllSpace(t, system)
		c.Kill(0)
		c.Await(1, "take over", func(s client.VolumeStatus) bool { return s.Role == "master" && len(s.InSync) == 1 })
		write(1)
		c.Start(0)
		c.AwaitHealthy(0, 1)

		takeAllSpace(t, system)
		c.Must(c.Operator(1).Rename(t.Context(), "vol0", client.RenameRequest{To: "on-a-full-disk"}))
		time.Sleep(5 * time.Second)
		for _, pattern := range []string{"directory*", "events", "volumes/*", "audit/*"} {
			paths, _ := filepath.Glob(filepath.Join(system["b"], "data", pattern))
			var all []byte
			for _, path := range paths {
				text, _ := os.ReadFile(path)
				all = append(all, text...)
			}
			if !bytes.Contains(all, []byte("on-a-full-disk")) {
				t.Errorf("the new name is not stored in %s", pattern)
			}
		}
	})
}

func TestFullSystemDiskStillTakesANewDiskAndALinkToIt(t *testing.T) {
	system := map[string]string{"a": smallFS(t)}
	// A short link would fit into its inode.
	list := []disks.Config{{Name: "d0", Path: smallFS(t)}, {Name: "d1", Path: filepath.Join(smallFS(t), strings.Repeat("d", 130))}}
	synctest.Test(t, func(t *testing.T) {
		data := filepath.Join(system["a"], "data")
		c := servertest.NewDiskCluster(t, 1, func(o *server.Options) {
			o.Volumes, o.OpenJournal = nil, nil
			o.DataDir, o.Disks = data, list[:1]
		})
		c.Must(nil, os.Mkdir(list[1].Path, 0o750))
		c.Start(0)
		c.Must(nil, c.Servers[0].Host().Data.Reserve())
		takeAllSpace(t, system)
		c.Must(nil, c.Servers[0].UseDisks(list))
		takeAllSpace(t, system)
		c.Must(nil, c.Servers[0].Disks().Place(filepath.Join(data, "images", "v.img"), "d1"))
	})
}

package server_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func (c *cluster) imagePath(i int) string {
	return filepath.Join(c.Options(i).DataDir, "images", "vol0.img")
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	b, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// An image put back from a backup, without its journal, was taken for the state at
// the checkpoint, and the redo made a mixture of it.
func TestImageRestoredFromACopyIsDistrusted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		r := servertest.Seeded(t)
		c.Start(0, 1)
		cl := c.Connect(0, "client")
		cl.Write(0, servertest.Noise(r, 1<<20))
		c.AwaitHealthy(0, 1)
		c.Stop(1, false)
		backup := filepath.Join(t.TempDir(), "backup.img")
		copyFile(t, c.imagePath(1), backup)
		c.Start(1)
		c.AwaitHealthy(0, 1)
		cl.Write(2<<20, servertest.Noise(r, 64<<10))
		cl.Write(3<<20, servertest.Noise(r, 4096))
		c.Stop(1, false)
		copyFile(t, backup, c.imagePath(1))
		c.Start(1)
		st := c.Await(1, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged })
		if !strings.Contains(st.Reason, "is not what it was") {
			t.Errorf("reason is %q", st.Reason)
		}
		if err := c.Forget(0, "b", true); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0, 1)
		c.EqualImages(0, 1)
	})
}

func TestOtherDiskIsNotMistakenForTheImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		r := servertest.Seeded(t)
		c.Start(0)
		cl := c.Connect(0, "client")
		cl.Write(servertest.VolumeSize/2, servertest.Noise(r, 4096))
		c.Stop(0, false)
		if err := os.WriteFile(c.imagePath(0), servertest.Noise(r, servertest.VolumeSize), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		st := c.Await(0, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged })
		if !strings.Contains(st.Next, "blockrepl volume promote vol0") {
			t.Errorf("next is %q", st.Next)
		}
		if _, err := c.Promote(0, replica.Promote{AcceptLoss: true}); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0)
		c.Stop(0, false)
		c.Start(0) // the image that the operator accepted is trusted from now on
		c.AwaitHealthy(0)
	})
}

// The right image was put back as status said, and was not believed either.
func TestRestoredCorrectImageIsTrustedAgain(t *testing.T) {
	for name, servers := range map[string][]int{"the only server": {0}, "a slave": {0, 1}} {
		t.Run(name, func(t *testing.T) { putBackImage(t, servers) })
	}
}

// putBackImage takes the right image from the last of the servers for a while.
func putBackImage(t *testing.T, servers []int) {
	c := newCluster(t, len(servers), nil)
	r := servertest.Seeded(t)
	c.Start(servers...)
	cl := c.Connect(0, "client")
	cl.Write(servertest.VolumeSize/2, servertest.Noise(r, 4096))
	c.AwaitHealthy(servers...)
	last := servers[len(servers)-1]
	c.Stop(last, false)
	right := filepath.Join(t.TempDir(), "right.img")
	copyFile(t, c.imagePath(last), right)
	if err := os.WriteFile(c.imagePath(last), servertest.Noise(r, servertest.VolumeSize), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 { // a graceful stop notes nothing of the wrong one
		c.Start(last)
		st := c.Await(last, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged })
		if !strings.Contains(st.Reason, "is not what it was") {
			t.Errorf("reason is %q", st.Reason)
		}
		c.Stop(last, false)
	}
	copyFile(t, right, c.imagePath(last))
	c.Start(last)
	c.AwaitHealthy(servers...)
	c.EqualImages(servers...)
}

// An image with content was refused for good, though another one was asked for.
func TestEmptyImageMayReplaceANonEmptyOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		if err := os.MkdirAll(filepath.Dir(c.imagePath(0)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(c.imagePath(0), servertest.Noise(servertest.Seeded(t), servertest.VolumeSize), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		c.Await(0, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged })
		c.Stop(0, false)
		if err := os.Remove(c.imagePath(0)); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		c.AwaitHealthy(0)
	})
}

// Blocks that were written after the checkpoint say nothing.
func TestImageIsRecognizedAfterACrashThatChangedSampledBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		r := servertest.Seeded(t)
		c.Start(0)
		cl := c.Connect(0, "client")
		for i := range int64(20) {
			cl.Write(i*4096, servertest.Noise(r, 4096))
		}
		c.Stop(0, false)
		for range 5 {
			c.Start(0)
			c.AwaitHealthy(0)
			cl = c.Connect(0, "client")
			for range 10 {
				cl.Write(r.Int64N(20)*4096, servertest.Noise(r, 1024))
			}
			c.Kill(0)
		}
		c.Start(0)
		c.AwaitHealthy(0)
	})
}

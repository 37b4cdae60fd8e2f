package server_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// Bug: every new device was reported as diverged and required an init. Only reading it shows that it is
// blank.
func TestAllZeroImageIsBlank(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		zeroes := make([]byte, servertest.VolumeSize) // allocated, like a device
		for i := range 2 {
			if err := os.MkdirAll(filepath.Dir(c.imagePath(i)), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(c.imagePath(i), zeroes, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
	})
}

// One byte at its end is somebody's data: nothing is made of it without a word.
func TestImageWithAByteAtItsEndIsNotBlank(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		if err := os.MkdirAll(filepath.Dir(c.imagePath(1)), 0o755); err != nil {
			t.Fatal(err)
		}
		held := make([]byte, servertest.VolumeSize)
		held[servertest.VolumeSize-1] = 1
		if err := os.WriteFile(c.imagePath(1), held, 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start(0, 1)
		st := c.Await(1, "diverged", func(s VolumeStatus) bool {
			return s.State == StateDiverged && strings.Contains(s.Reason, "has content") && strings.Contains(s.Next, "init")
		})
		if !strings.Contains(st.Next, "--as-is") || !strings.Contains(st.Next, "--zero") {
			t.Errorf("next: %s", st.Next)
		}
		if st := c.Status(0); st.State != StateSuspended || !strings.Contains(st.Reason, "image of b") {
			t.Errorf("a is %s: %s", st.State, st.Reason)
		}
	})
}

package disks_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// troubledFiles runs trouble, if that is set, before it creates a file.
type troubledFiles struct {
	datadir.Files
	trouble *atomic.Pointer[func() error]
}

func (f troubledFiles) Create(path string) (datadir.File, error) {
	if trouble := f.trouble.Load(); trouble != nil {
		if err := (*trouble)(); err != nil {
			return nil, err
		}
	}
	return f.Files.Create(path)
}

// Bug: the cluster was called healthy until a takeover needed the server's vote.
func TestStatusNamesASystemDiskThatRefusesWritesOrHangs(t *testing.T) {
	var trouble atomic.Pointer[func() error]
	troubled := func(o *server.Options) {
		if o.ID.String() == "b" {
			o.DiskHost = disks.OS{Files: troubledFiles{o.Files, &trouble}, Image: o.OpenImage}
		}
	}
	servertest.InBubble(t, 2, troubled, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		named := func() bool {
			st, err := c.Operator(0).ClusterStatus(t.Context(), "")
			c.Must(nil, err)
			return strings.Contains(fmt.Sprint(st.Servers), "cannot store its votes")
		}
		repaired := make(chan struct{})
		if trouble.Store(new(func() error { <-repaired; return nil })); named() {
			t.Error("a disk is named that may only be slow")
		}
		if time.Sleep(time.Minute); !named() {
			t.Error("a disk that hangs is not named")
		}
		close(repaired)
		if named() {
			t.Error("a repaired disk is named")
		}
		trouble.Store(new(func() error { time.Sleep(time.Second); return syscall.EIO }))
		named() // begins the test that the next status judges
		if time.Sleep(5 * time.Second); !named() {
			t.Error("a disk that fails slowly is not named")
		}
		trouble.Store(nil)
		if time.Sleep(5 * time.Second); named() {
			t.Error("a disk is named that no longer fails")
		}
		if trouble.Store(new(func() error { return syscall.EROFS })); !named() {
			t.Error("a read-only disk is not named")
		}
	})
}

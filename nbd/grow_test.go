package nbd_test

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/internal/proto"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// growing is a disk whose size differs from the negotiated one.
type growing struct {
	*nbdtest.MemDisk
	size  atomic.Int64
	asked atomic.Int64
	err   error // returned by SizeNow
}

func (g *growing) SizeNow(context.Context) (int64, error) {
	g.asked.Add(1)
	return g.size.Load(), g.err
}

func TestOpenConnectionServesAGrownExport(t *testing.T) {
	for _, structured := range []bool{false, true} {
		g := &growing{MemDisk: memDisk()}
		g.size.Store(diskSize)
		c := attach(t, pipe(t, serveDisk(t, g), true), structured)
		across := nbdtest.Request{Cmd: proto.CmdWrite, Off: diskSize - 4096, Data: pattern(8192, 3)}
		do(t, c, across, proto.ENOSPC)
		g.size.Store(2 * diskSize)
		do(t, c, across, 0)
		if got := read(t, c, diskSize-4096, 8192); !bytes.Equal(got, across.Data) {
			t.Error("wrong data across the old end")
		}
		asked := g.asked.Load()
		do(t, c, nbdtest.Request{Cmd: proto.CmdTrim, Off: 2*diskSize - 4096, Length: 4096}, 0)
		if g.asked.Load() != asked {
			t.Error("the size is asked for although it is known")
		}
		do(t, c, nbdtest.Request{Cmd: proto.CmdRead, Off: 2*diskSize - 4096, Length: 4097}, proto.EINVAL)
		do(t, c, nbdtest.Request{Cmd: proto.CmdWrite, Off: 1<<64 - 4096, Data: pattern(4096, 1)}, proto.ENOSPC)
	}
}

// An error reply would be an I/O error in the client's file system.
func TestUnknownSizeClosesTheConnectionWithoutAReply(t *testing.T) {
	g := &growing{MemDisk: memDisk(), err: nbd.ErrHang}
	c := attach(t, pipe(t, serveDisk(t, g), true), false)
	rep, err := c.Do(nbdtest.Request{Cmd: proto.CmdWrite, Off: diskSize, Data: pattern(512, 1)})
	if err == nil || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("answered %+v, %v; want a closed connection", rep, err)
	}
}

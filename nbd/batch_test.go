package nbd_test

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// distant is a disk that answers its queued reads only in SendReads.
type distant struct {
	*nbdtest.MemDisk
	queued      []func()
	sendReplies func()
	batches     atomic.Int32
}

func (d *distant) Distant() bool { return true }

func (d *distant) StartRead(p []byte, off int64, done func(error)) {
	done(d.ReadAt(context.Background(), p, off))
}

func (d *distant) QueueRead(p []byte, off int64, done func(error), sendReplies func()) {
	d.queued = append(d.queued, func() { d.StartRead(p, off, done) })
	d.sendReplies = sendReplies
}

func (d *distant) SendReads() {
	d.batches.Add(1)
	for _, start := range d.queued {
		start()
	}
	d.queued = nil
	d.sendReplies()
}

func TestDistantReadsStartInOneBatchBeforeTheReaderWaitsOrEnds(t *testing.T) {
	small := nbdtest.Request{Cmd: proto.CmdRead, Length: 4096}
	for name, last := range map[string]nbdtest.Request{
		"small read": small,
		"large read": {Cmd: proto.CmdRead, Length: 1 << 20},
		"write":      {Cmd: proto.CmdWrite, Data: pattern(512, 1)},
		"disconnect": {Cmd: proto.CmdDisc},
	} {
		d := &distant{MemDisk: memDisk()}
		c := attach(t, pipe(t, serveDisk(t, d), true), false)
		if _, err := c.Send(small, small, small, last); err != nil {
			t.Fatal(err)
		}
		replies := 4
		if last.Cmd == proto.CmdDisc {
			replies = 3
		}
		for i := range replies {
			if _, err := c.Recv(); err != nil {
				t.Fatalf("before a %s: reply %d: %v", name, i+1, err)
			}
		}
		if got := d.batches.Load(); got != 1 {
			t.Errorf("before a %s: the reads went in %d batches, want 1", name, got)
		}
	}
}

func TestReadsThatMissTheCacheGetASecondTry(t *testing.T) {
	const reads, size = 8, 4096
	for name, misses := range map[string]int32{"fast disk": 1, "slow disk": 2} {
		var tries [reads]atomic.Int32
		d := nbdtest.Instant{MemDisk: memDisk(), Busy: func(off int64) bool { return tries[off/size].Add(1) <= misses }}
		c := attach(t, pipe(t, serveDisk(t, d), true), false)
		var batch []nbdtest.Request
		for i := range uint64(reads) {
			write(t, c, i*size, pattern(size, byte(i)))
			batch = append(batch, nbdtest.Request{Cmd: proto.CmdRead, Off: i * size, Length: size})
		}
		if _, err := c.Send(batch...); err != nil {
			t.Fatal(err)
		}
		for range reads {
			r, err := c.Recv()
			if err != nil || !bytes.Equal(r.Data, pattern(size, byte(r.Request.Off/size))) {
				t.Fatalf("%s: a reply lacks its data: %v", name, err)
			}
		}
		if first, last := tries[0].Load(), tries[reads-1].Load(); first != 2 || last != 1 {
			t.Errorf("%s: got %d tries of the first read and %d of the last, want 2 and 1", name, first, last)
		}
	}
}

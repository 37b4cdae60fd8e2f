package server

import (
	"bytes"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Repaired was said of bytes that a power cut could still take back.
func TestVerifyReportsOnlyDurableRepairs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var on atomic.Bool
		c := newDiskCluster(t, 2, nil)
		c.change = func(o *Options) {
			if o.ID != mustID("b") {
				return
			}
			o.OpenImage = func(i image.Options) (*image.Image, error) {
				i.OpenFile = func() (image.File, error) {
					f, err := os.OpenFile(i.Path, os.O_RDWR|os.O_CREATE, 0o600)
					return &sick{f, &on, true}, err
				}
				return image.Open(i)
			}
		}
		c.start(0, 1)
		cl := c.connect(0, "client")
		cl.write(0, bytes.Repeat([]byte("1"), 1<<20))
		c.awaitHealthy(0, 1)
		c.equalImages(0, 1)
		if err := c.vol(1).img.Apply([]image.Change{{Kind: record.KindTrim, Off: 4096, Len: 4096}}); err != nil {
			t.Fatal(err)
		}
		on.Store(true)
		rep, err := c.vol(1).Verify(t.Context(), client.VerifyRequest{Repair: true})
		if err == nil || rep.Repaired {
			t.Errorf("verify with a failing fsync: %+v, %v", rep, err)
		}
		c.await(1, "failed", func(s VolumeStatus) bool { return s.State == StateFailed })
	})
}

// fakeMaster is a link to a master with scripted answers.
type fakeMaster struct {
	v      *Volume
	answer func(*wire.HashQuery) *wire.ExtentData
}

func (fakeMaster) Peer() record.ServerID { return mustID("a") }
func (fakeMaster) Close(string)          {}
func (fakeMaster) Done() <-chan struct{} { return nil }

func (l fakeMaster) Send(_ uint64, msg wire.Message) {
	m := l.answer(msg.(*wire.HashQuery))
	l.v.transfers.extents.Deliver(m.ID, m)
}

// A master's answer was written into an image that followed another one by then,
// which had given up the record that these bytes were of: nothing said so any more.
func TestVerifyRepairsNothingAcrossAnAcceptedLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.start(0, 1)
		cl := c.connect(0, "client")
		cl.write(0, []byte("ours"))
		c.awaitHealthy(0, 1)
		v := c.vol(1)
		c.await(1, "applied", func(s VolumeStatus) bool { return s.Applied == s.Last })
		l := fakeMaster{v, func(q *wire.HashQuery) *wire.ExtentData {
			lost := record.Seq(c.status(1).Last + 1) // the master continued without this server, and dies
			c.kill(0)
			if _, err := c.promote(1, replica.Promote{OldMasterDead: true, AcceptLoss: true}); err != nil {
				t.Error(err)
			}
			c.connect(1, "client").write(1<<20, []byte("new"))
			return &wire.ExtentData{ID: q.ID, Offset: q.Offset, Length: q.Length, Applied: lost, Chunks: []wire.Chunk{{Offset: 0, Length: resync.Block, Zero: true}}}
		}}
		found, err := v.compare(t.Context(), &resync.Verification{Volume: resyncAdapter{v}, Image: v.img, Tag: v.tag, Answers: &v.transfers.extents, Log: v.logr,
			Source: l, Trust: true, Epoch: *v.published.epoch.Load(), Repair: true})
		if !errors.Is(err, replica.ErrRefused) || found.Bytes != 0 {
			t.Errorf("verify across an accepted loss: %+v, %v", found, err)
		}
		c.connect(1, "client").wantRead(0, []byte("ours"))
	})
}

package server

import (
	"bytes"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A lying peer is disconnected with a reason, and its messages have no effect. The lies use that peer's real
// link; b is the slave of a.
func TestLyingServerIsDisconnectedWithTheReason(t *testing.T) {
	const master, slave = 0, 1
	next := func(v *Volume, rec *record.Record) *record.Record { // the record after the last one of all
		pos := v.log.Load().Last()
		if rec.Volume.IsZero() {
			rec.Volume = *v.published.uuid.Load()
		}
		rec.Seal(*v.published.epoch.Load(), pos, 1)
		return rec
	}
	for _, lie := range []struct {
		name   string
		by     int
		reason string
		tell   func(v *Volume) wire.Message
	}{
		{"a number that was never given is acknowledged", slave, "it acknowledges number 1000; the last is", func(v *Volume) wire.Message {
			return &wire.Ack{Epoch: *v.published.epoch.Load(), Incarnation: v.s.data.Identity.Incarnation, Durable: record.Pos{Seq: 1000}}
		}},
		{"another record is acknowledged", slave, "differs from ours", func(v *Volume) wire.Message {
			pos := v.log.Load().Last()
			pos.Sum++
			return &wire.Ack{Epoch: *v.published.epoch.Load(), Incarnation: v.s.data.Identity.Incarnation, Durable: pos}
		}},
		{"more is committed than there is", master, "it calls number 1000 committed; by its own word its last is 3", func(v *Volume) wire.Message {
			return &wire.Heartbeat{Epoch: *v.published.epoch.Load(), Last: 3, Commit: 1000}
		}},
		{"a record that follows another past", master, "ours ends at", func(v *Volume) wire.Message {
			rec := record.NewWrite(0, []byte("a lie"))
			rec.Volume = *v.published.uuid.Load()
			pos := v.log.Load().Last()
			pos.Sum++
			rec.Seal(*v.published.epoch.Load(), pos, 1)
			return &wire.Append{Epoch: *v.published.epoch.Load(), Records: []*record.Record{rec}}
		}},
		{"a record whose sum is wrong", master, "payload sum is", func(v *Volume) wire.Message {
			rec := next(v, record.NewWrite(0, bytes.Repeat([]byte("a lie"), 100)))
			rec.Raw[len(rec.Raw)-1] ^= 1
			return &wire.Append{Epoch: *v.published.epoch.Load(), Records: []*record.Record{rec}}
		}},
		{"a record of another volume", master, "is of volume 66666666", func(v *Volume) wire.Message {
			rec := record.NewWrite(0, []byte("a lie"))
			rec.Volume = record.VolumeID(bytes.Repeat([]byte{0x66}, 16))
			return &wire.Append{Epoch: *v.published.epoch.Load(), Records: []*record.Record{next(v, rec)}}
		}},
		{"a record of an epoch that is to come", master, "is followed here", func(v *Volume) wire.Message {
			e := *v.published.epoch.Load()
			rec := record.NewWrite(0, []byte("a lie"))
			rec.Volume = *v.published.uuid.Load()
			e.Counter++
			rec.Seal(e, v.log.Load().Last(), 1)
			return &wire.Append{Epoch: *v.published.epoch.Load(), Records: []*record.Record{rec}}
		}},
	} {
		t.Run(lie.name, func(t *testing.T) {
			var reported atomic.Int64
			c := newCluster(t, 2, nil)
			c.change = func(o *Options) { countLines(o, string(rune('a'+1-lie.by)), lie.reason, &reported) }
			c.start(0, 1)
			cl := c.connect(master, "client")
			cl.write(0, []byte("true"))
			c.equalImages(0, 1)
			if reported.Load() != 0 {
				t.Fatal("the reason was reported before the lie")
			}
			v := c.vol(lie.by)
			var l *peer.Link
			c.await(1-lie.by, "reported: "+lie.reason, func(s VolumeStatus) bool {
				if reported.Load() > 0 {
					return true
				}
				// Again where a newer link has just taken the place of the one that it went over.
				if now := v.s.links.To(c.addrs[1-lie.by].ID); now != nil && s.State == StateHealthy {
					l = now
					l.Send(v.tag, lie.tell(v))
				}
				return false
			})
			<-l.Done()
			c.awaitHealthy(0, 1) // over a new link
			cl.write(4096, []byte("true"))
			cl.wantRead(0, []byte("true"))
			c.equalImages(0, 1)
		})
	}
}

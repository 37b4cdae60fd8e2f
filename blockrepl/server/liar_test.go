package server_test

import (
	"bytes"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A lying peer is disconnected with a reason, and its messages have no effect. The lies use that peer's real
// link; b is the slave of a.
func TestLyingServerIsDisconnectedWithTheReason(t *testing.T) {
	const master, slave = 0, 1
	next := func(v *volume.Volume, rec *record.Record) *record.Record { // the record after the last one of all
		pos := v.Journal().Last()
		if rec.Volume.IsZero() {
			rec.Volume = v.UUID()
		}
		rec.Seal(v.State().Epoch, pos, 1)
		return rec
	}
	for _, lie := range []struct {
		name   string
		by     int
		reason string
		tell   func(v *volume.Volume) wire.Message
	}{
		{"a number that was never given is acknowledged", slave, "the peer acknowledges record number 1000; the last is", func(v *volume.Volume) wire.Message {
			return &wire.Ack{Epoch: v.State().Epoch, Incarnation: servertest.ServerOf(v).Host().Data.Identity.Incarnation, Durable: record.Pos{Seq: 1000}}
		}},
		{"another record is acknowledged", slave, "differs from ours", func(v *volume.Volume) wire.Message {
			pos := v.Journal().Last()
			pos.Sum++
			return &wire.Ack{Epoch: v.State().Epoch, Incarnation: servertest.ServerOf(v).Host().Data.Identity.Incarnation, Durable: pos}
		}},
		{"more is committed than there is", master, "the peer reports record number 1000 as committed, but 3 as its last number", func(v *volume.Volume) wire.Message {
			return &wire.Heartbeat{Epoch: v.State().Epoch, Last: 3, Commit: 1000}
		}},
		{"a record that follows another past", master, "this server's journal ends at", func(v *volume.Volume) wire.Message {
			rec := record.NewWrite(0, []byte("a lie"))
			rec.Volume = v.UUID()
			pos := v.Journal().Last()
			pos.Sum++
			rec.Seal(v.State().Epoch, pos, 1)
			return &wire.Append{Epoch: v.State().Epoch, Records: []*record.Record{rec}}
		}},
		{"a record whose sum is wrong", master, "payload sum is", func(v *volume.Volume) wire.Message {
			rec := next(v, record.NewWrite(0, bytes.Repeat([]byte("a lie"), 100)))
			rec.Raw[len(rec.Raw)-1] ^= 1
			return &wire.Append{Epoch: v.State().Epoch, Records: []*record.Record{rec}}
		}},
		{"a record of another volume", master, "is of volume 66666666", func(v *volume.Volume) wire.Message {
			rec := record.NewWrite(0, []byte("a lie"))
			rec.Volume = record.VolumeID(bytes.Repeat([]byte{0x66}, 16))
			return &wire.Append{Epoch: v.State().Epoch, Records: []*record.Record{next(v, rec)}}
		}},
		{"a record of an epoch that is to come", master, "but this server follows epoch", func(v *volume.Volume) wire.Message {
			e := v.State().Epoch
			rec := record.NewWrite(0, []byte("a lie"))
			rec.Volume = v.UUID()
			e.Counter++
			rec.Seal(e, v.Journal().Last(), 1)
			return &wire.Append{Epoch: v.State().Epoch, Records: []*record.Record{rec}}
		}},
	} {
		t.Run(lie.name, func(t *testing.T) {
			var reported atomic.Int64
			c := newCluster(t, 2, nil)
			c.Change = func(o *Options) { countLines(o, string(rune('a'+1-lie.by)), lie.reason, &reported) }
			c.Start(0, 1)
			cl := c.Connect(master, "client")
			cl.Write(0, []byte("true"))
			c.EqualImages(0, 1)
			if reported.Load() != 0 {
				t.Fatal("the reason was reported before the lie")
			}
			v := c.Vol(lie.by)
			var l *peer.Link
			c.Await(1-lie.by, "reported: "+lie.reason, func(s VolumeStatus) bool {
				if reported.Load() > 0 {
					return true
				}
				// Again where a newer link has just taken the place of the one that it went over.
				if now := servertest.ServerOf(v).Host().Links.To(c.Addrs[1-lie.by].ID); now != nil && s.State == StateHealthy {
					l = now
					l.Send(v.Options().Tag(), lie.tell(v))
				}
				return false
			})
			<-l.Done()
			c.AwaitHealthy(0, 1) // over a new link
			cl.Write(4096, []byte("true"))
			cl.WantRead(0, []byte("true"))
			c.EqualImages(0, 1)
		})
	}
}

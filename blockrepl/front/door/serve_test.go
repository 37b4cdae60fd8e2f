package door

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// hangingMember answers only the reads of the volume "well". Other reads hang until their tunnel ends.
type hangingMember struct {
	*fakeMember
	volume string
	hung   *atomic.Int64 // the bytes of the reads that hang
}

func (m hangingMember) Connect(ctx context.Context, r *Request, c Client) (Upstream, Opened, error) {
	_, opened, err := m.fakeMember.Connect(ctx, r, c)
	m.volume = r.Export.Volume
	return m, opened, err
}

func (m hangingMember) ReadAt(ctx context.Context, p []byte, _ int64) error {
	if m.volume == "well" {
		return nil
	}
	m.hung.Add(int64(len(p)))
	<-ctx.Done()
	return ctx.Err()
}

// oneMember has all its tunnels served by the same Door.
type oneMember struct {
	*world
	door   *Door
	member Backend
}

func (p oneMember) DialTunnel(context.Context, record.ServerID) (net.Conn, error) {
	near, far := net.Pipe()
	go p.door.ServeFrom(p.t.Context(), p.member, far, idDoor, false)
	return near, nil
}

// Bug: each tunnel held up to 80 MiB.
func TestTunnelsOfHungVolumesShareOneBoundAndHoldNoOtherVolume(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		var hung atomic.Int64
		peers := oneMember{w, w.newDoor(idA), hangingMember{fakeMember: &fakeMember{world: w, id: idA}, hung: &hung}}
		w.door.cfg.Peers = peers
		open := func(volume string) *remote {
			r, err := w.door.dial(t.Context(), idA, new(fakeClient))
			if err != nil {
				t.Fatal(err)
			}
			request := &Request{Export: client.ExportName{Volume: volume}}
			if _, err := ask[Opened](t.Context(), r, header{op: opConnect}, &arguments{Request: request}); err != nil {
				t.Fatal(err)
			}
			return r
		}
		const volumes = 12
		var tunnels []*remote
		never := make([]byte, nbd.MaxPayloadDefault)
		for i := range volumes {
			r := open(fmt.Sprint("vol", i))
			tunnels = append(tunnels, r)
			go func() { _ = r.ReadAt(t.Context(), never, 0) }() // ends with the tunnel
		}
		synctest.Wait()
		if n := hung.Load(); n == 0 || n > memory.Tunnels+volumes*memory.ConnReserve {
			t.Errorf("the member holds %d MiB for its tunnels", n>>20)
		}
		well := open("well")
		if err := well.ReadAt(t.Context(), make([]byte, 4<<20), 0); err != nil {
			t.Errorf("a read of another volume: %v", err)
		}
		for _, r := range append(tunnels, well) {
			r.Close()
		}
		time.Sleep(2 * pingEvery) // a tunnel that waits for memory notices its end only when it writes
		if free := peers.door.memory.Free(); free != memory.Tunnels {
			t.Errorf("%d bytes are free after the last tunnel, want %d", free, memory.Tunnels)
		}
	})
}

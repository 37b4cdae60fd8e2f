package uploader_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// slowBases is a store in which a base takes a while. It counts the listings of volumes.
type slowBases struct {
	objstore.Store
	listings *atomic.Int64
}

func (s slowBases) Put(ctx context.Context, name string, b []byte, once bool) error {
	if strings.Contains(name, "/chunks/") {
		select {
		case <-time.After(20 * time.Second): // virtual time
		case <-ctx.Done():
		}
	}
	return s.Store.Put(ctx, name, b, once)
}

func (s slowBases) List(ctx context.Context, dir, after string, visit func(objstore.Object) error) error {
	if strings.HasPrefix(dir, "volumes/") {
		s.listings.Add(1)
	}
	return s.Store.List(ctx, dir, after, visit)
}

// Bug: each volume that waited for the server's one base audited its archive in every round.
func TestVolumesWaitCheaplyForTheirBases(t *testing.T) {
	const volumes = 12
	store := slowBases{archivetest.NewRemoteStore(t), new(atomic.Int64)}
	servertest.InBubble(t, 1, func(o *server.Options) { o.PeerTimeout = historyPeerTimeout }, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		for i := range volumes {
			name := fmt.Sprint("v", i)
			c.Must(c.Operator(0).Create(t.Context(), name, client.CreateRequest{SizeBytes: 64 << 10, Servers: []string{"a"}}))
			conn, err := c.Servers[0].Volume(name).Connect(t.Context(), volume.ClientInfo{Identity: "db", Addr: "test"})
			c.Must(conn, err)
			(&servertest.Conn{Conn: conn, Cluster: c}).Write(0, []byte("1"))
			conn.Close()
		}
		c.Servers[0].Uploader().Use(&uploader.Options{Store: store})
		time.Sleep(20 * time.Minute) // virtual time
		for i := range volumes {
			if st := c.Servers[0].Volume(fmt.Sprint("v", i)).Archived(); st.Bases != 1 {
				t.Errorf("volume %d: %+v", i, st)
			}
		}
		each := store.listings.Load() / volumes
		t.Logf("%d listings for each volume", each)
		if each > 50 {
			t.Errorf("each volume took %d listings", each)
		}
	})
}

package commands

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// scene is a cluster in one condition, seen from server a. Every scene begins with the volumes of furnish.
type scene struct {
	name    string
	servers int
	arrange func(s *stage)
}

var scenes = []scene{
	{"healthy", 4, func(*stage) {}},
	{"a master is down", 4, func(s *stage) { s.Kill(1) }},
	{"the majority is lost", 4, func(s *stage) {
		s.Kill(1)
		s.Kill(2)
		s.Kill(3)
	}},
	{"a minority of two", 5, func(s *stage) { // a has no copy of far, and reaches one
		s.Kill(1)
		s.Kill(2)
		s.Kill(4)
	}},
	{"cut off", 4, func(s *stage) {
		s.wires.isolate("a")
		s.pause()
		s.at(1).do("volume create unseen 1MiB --servers b,c", 0, "")
		s.at(1).do("snapshot create db@unseen", 0, "")
	}},
	{"split brain", 4, func(s *stage) {
		s.wires.isolate("a")
		s.pause()
		s.write(1, "db")
		s.do("volume member exclude db b --no-majority", 0, "")
		s.write(0, "db")
		s.wires.isolate("")
	}},
	{"the store is down", 4, func(s *stage) {
		s.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0)
		s.write(0, "db")
	}},
	{"second site", 4, func(s *stage) {
		s.KillAll()
		s.open(s.T, "two", 3)
		s.do("backup follow "+s.bucket.At(0).String()+" db far", 0, "")
		s.do("volume create own 1MiB --servers a", 0, "")
	}},
}

// stage is the cluster of a scene.
type stage struct {
	operator
	wires *wires
}

// play calls f in a bubble, once the cluster has noticed its condition.
func (sc scene) play(t *testing.T, f func(o operator)) {
	synctest.Test(t, func(t *testing.T) {
		s := new(stage)
		s.bucket = &archivetest.Bucket{Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
		s.open(t, "lab", sc.servers)
		s.furnish()
		sc.arrange(s)
		s.pause()
		f(s.operator)
	})
}

// open starts a cluster without volumes.
func (s *stage) open(t *testing.T, cluster string, servers int) {
	w := new(wires)
	s.wires = w
	s.Cluster = servertest.NewMemCluster(t, servers, func(o *server.Options) {
		o.Cluster, o.Volumes, o.Logger = cluster, nil, slog.New(slog.DiscardHandler)
		o.Archive, o.Rand = &uploader.Options{Store: s.bucket.At(0)}, rand.Uint64
		o.OpenArchive = func(*uploader.Settings) (*uploader.Options, error) { return o.Archive, nil }
		o.Net = socket{o.Net, w, o.ID.String()}
	})
	for i := range servers {
		s.Start(i)
	}
	s.pause()
}

// furnish creates a volume for each way in which server a can relate to one, and removes another.
func (s *stage) furnish() {
	for _, v := range []struct {
		name, servers string
		master        int
	}{{"db", "a,b,c", 0}, {"far", "b,c,d", 1}, {"pair", "b,a", 1}, {"own", "a", 0}, {"old", "a,c", 0}} {
		s.do("volume create "+v.name+" 1MiB --servers "+v.servers, 0, "")
		s.write(v.master, v.name)
		s.do("snapshot create "+v.name+"@one", 0, "")
	}
	s.do("snapshot create db@kept --hold", 0, "")
	for _, name := range []string{"db", "far", "old"} {
		s.do("backup wait "+name, 0, "")
	}
	s.do("volume remove old --yes --disconnect", 0, "")
	s.pause()
}

// pause lets enough virtual time pass for a failover.
func (s *stage) pause() { time.Sleep(8 * time.Second) }

// write has a client write to a volume through server i, and detach.
func (s *stage) write(i int, volume string) {
	c := s.ConnectTo(i, volume)
	c.Write(0, []byte("written at "+s.Addrs[i].Addr))
	c.Leave()
	c.Close()
}

// at returns an operator who types at server i.
func (o operator) at(i int) operator {
	view := *o.Cluster
	view.Servers = o.Servers[i : i+1]
	o.Cluster = &view
	return o
}

// wires is a network in which one server can be cut off.
type wires struct {
	mu       sync.Mutex
	isolated string
	open     map[net.Conn][2]string // to the servers at its ends
}

// isolate breaks the links of a server. "" repairs the network.
func (w *wires) isolate(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isolated = id
	for conn, ends := range w.open {
		if ends[0] == id || ends[1] == id {
			conn.Close()
		}
	}
}

// socket is one server's access to the wires. A server's address is its id.
type socket struct {
	peer.Net
	w    *wires
	self string
}

func (s socket) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := s.Net.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	if s.w.isolated == s.self || s.w.isolated == addr {
		conn.Close()
		return nil, errors.New("no route to host")
	}
	if s.w.open == nil {
		s.w.open = map[net.Conn][2]string{}
	}
	s.w.open[conn] = [2]string{s.self, addr}
	return conn, nil
}

package commands

import (
	"log/slog"
	"math/rand/v2"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
)

// splitWithClient is the scene of a split brain, in which a client is still attached at server a.
func (s *stage) splitWithClient() {
	s.wires.isolate("a")
	s.pause()
	s.write(1, "db")
	s.do("volume member exclude db b --no-majority", 0, "")
	s.Volume.Name = "db"
	s.Connect(0, "vm").Write(0, []byte("in use")) // a client that has also written at b would be disconnected
	s.wires.isolate("")
}

func createScratchVolume(o operator) {
	q := client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}, Label: client.ScratchLabel}
	o.Must(o.Operator(0).Create(o.T.Context(), client.ScratchPrefix+"x", q))
}

// reinstallWithDisks replaces the cluster by three servers with a disk each. Server c has lost its data directory, and
// finds the only images of two volumes. The operator has given up one of them.
func (s *stage) reinstallWithDisks() {
	s.KillAll()
	const mount = "/mnt/d0"
	racks := map[string]*diskstest.Rack{}
	for _, id := range []string{"a", "b", "c"} {
		racks[id] = diskstest.NewRack()
		racks[id].Add(mount, 8<<30)
	}
	installation := "/first"
	s.Cluster = servertest.NewMemCluster(s.T, len(racks), func(o *server.Options) {
		o.Volumes, o.Logger, o.Rand = nil, slog.New(slog.DiscardHandler), rand.Uint64
		o.DataDir += installation
		o.Disks = []disks.Config{{Name: "d0", Path: mount}}
		o.DiskHost = racks[o.ID.String()].Host(o.Files)
	})
	s.Start(0, 1, 2)
	s.pause()
	for _, name := range []string{"lost", "junk"} {
		s.do("volume create "+name+" 1MiB --servers c", 0, "")
		s.write(2, name)
	}
	s.pause()
	s.Kill(2)
	installation = "/second"
	s.Start(2)
	s.settle()
	s.Must(s.Operator(0).Remove(s.T.Context(), "junk", client.RemoveRequest{Disconnect: true, NoMajority: true}))
}

package disks_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// withWitness runs body on servers without disks, with the volume "v" on a and b, and c as its witness.
func withWitness(t *testing.T, body func(*lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{}
		l.Cluster = servertest.NewDiskCluster(t, 3, func(o *server.Options) { o.Volumes = nil })
		l.Start(0, 1, 2)
		l.Must(l.Servers[0].CreateVolume(t.Context(), volume.Options{Name: "v", Size: 1 << 20, OnDegraded: roster.Majority,
			Servers: []record.ServerID{l.Addrs[0].ID, l.Addrs[1].ID}, Witnesses: []record.ServerID{l.Addrs[2].ID}}, false))
		l.healthy("v")
		for range 8 {
			l.write(0, "v", "first")
		}
		time.Sleep(10 * time.Second) // past the checkpoint
		body(l)
	})
}

// restartEmpty restarts servers without their journals and images, and gives them time to create the volume again.
func (l *lab) restartEmpty(servers ...int) {
	for _, i := range servers {
		l.Kill(i)
		for _, name := range []string{"journal", "images/v.img"} {
			l.Must(nil, os.RemoveAll(filepath.Join(l.Options(i).DataDir, name)))
		}
	}
	l.Start(servers...)
	time.Sleep(time.Minute)
}

func TestForgottenVolumeComesBackFromThePeers(t *testing.T) {
	withWitness(t, func(l *lab) {
		for _, i := range []int{2, 1, 0} {
			l.restartEmpty(i)
			l.healthy("v")
			l.reads(0, "v", "first")
		}
	})
}

func TestWitnessWithoutJournalAndMarksVotesAgain(t *testing.T) {
	withWitness(t, func(l *lab) {
		l.Kill(2)
		for _, name := range []string{"journal", "marks"} {
			l.Must(nil, os.RemoveAll(filepath.Join(l.Options(2).DataDir, name)))
		}
		l.Kill(0)
		l.Kill(1)
		l.Start(2) // no master admits it before its next start
		l.Kill(2)
		l.Start(0, 1, 2)
		l.healthy("v")
		time.Sleep(10 * time.Second) // past the roster that gives the vote back
		l.Kill(0)
		l.await("b continues without a", func() bool {
			st := l.status(1, "v")
			return st.State == client.StateDegraded && len(st.InSync) == 1
		})
		l.reads(1, "v", "first")
		l.write(1, "v", "later")
	})
}

func TestForgottenVolumeWaitsForAnInit(t *testing.T) {
	withWitness(t, func(l *lab) {
		l.restartEmpty(0, 1, 2)
		for i := range 3 {
			if v := l.Servers[i].Volume("v"); !v.UUID().IsZero() {
				l.T.Fatalf("server %d has created the volume again", i)
			}
		}
		l.Must(l.Operator(0).Init(l.T.Context(), "v", client.InitRequest{Content: client.InitZero}))
		l.healthy("v")
		l.write(0, "v", "anew")
		for i := range 3 {
			l.Kill(i)
		}
		l.Start(0, 1, 2)
		l.healthy("v")
		l.reads(1, "v", "anew")
	})
}

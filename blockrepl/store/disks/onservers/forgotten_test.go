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
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// withoutDisks runs body on three servers that have neither disks nor volumes.
func withoutDisks(t *testing.T, body func(*lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{}
		l.Cluster = servertest.NewDiskCluster(t, 3, func(o *server.Options) { o.Volumes = nil })
		l.Start(0, 1, 2)
		body(l)
	})
}

// createWitnessed creates and writes the volume "v" on a and b, with c as its witness.
func (l *lab) createWitnessed() {
	l.Must(l.Servers[0].CreateVolume(l.T.Context(), volume.Options{Name: "v", Size: 1 << 20, OnDegraded: roster.Majority,
		Servers: []record.ServerID{l.Addrs[0].ID, l.Addrs[1].ID}, Witnesses: []record.ServerID{l.Addrs[2].ID}}, false))
	l.healthy("v")
	for range 8 {
		l.write(0, "v", "first")
	}
	time.Sleep(10 * time.Second) // past the checkpoint
}

func withWitness(t *testing.T, body func(*lab)) {
	withoutDisks(t, func(l *lab) {
		l.createWitnessed()
		body(l)
	})
}

// failsOver checks that the witness has a vote, without which b cannot take over from a.
func (l *lab) failsOver() {
	l.healthy("v")
	time.Sleep(10 * time.Second) // past the roster that gives the vote back
	l.Kill(0)
	l.await("b continues without a", func() bool {
		st := l.status(1, "v")
		return st.State == client.StateDegraded && len(st.InSync) == 1
	})
	l.reads(1, "v", "first")
	l.write(1, "v", "later")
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
		l.failsOver()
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

func TestWitnessWithMarksFromBeforeTheVolumeVotesAgain(t *testing.T) {
	withoutDisks(t, func(l *lab) {
		path := filepath.Join(l.Options(2).DataDir, "marks")
		marks, err := os.ReadFile(path)
		l.Must(nil, err)
		l.createWitnessed()
		l.Kill(2)
		l.Must(nil, os.WriteFile(path, marks, 0o600))
		l.Must(nil, os.RemoveAll(filepath.Join(l.Options(2).DataDir, "journal")))
		l.Start(2)
		l.failsOver()
	})
}

// The creator has crashed before it noted the creation, so only the other catalogs show that the volume has existed.
func TestForgottenVolumeIsNotCreatedAgainstTheOtherCatalogs(t *testing.T) {
	withoutDisks(t, func(l *lab) {
		l.Must(l.Servers[0].CreateVolume(l.T.Context(), volume.Options{Name: "v", Size: 1 << 20, OnDegraded: roster.Suspend,
			Servers: []record.ServerID{l.Addrs[0].ID, l.Addrs[1].ID, l.Addrs[2].ID}}, false))
		l.healthy("v")
		l.write(0, "v", "first")
		time.Sleep(10 * time.Second) // until all have noted the creation
		entry, _ := l.Servers[0].Lifecycle().Entry(l.Servers[0].Volume("v").UUID())
		entry.State = datadir.EntryNew
		for i := range 3 {
			l.Kill(i)
			for _, name := range []string{"journal", "marks", "images/v.img"} {
				l.Must(nil, os.RemoveAll(filepath.Join(l.Options(i).DataDir, name)))
			}
		}
		l.Must(nil, datadir.OpenCatalog(l.Options(0).DataDir, datadir.OSFiles{}).Put(entry))
		l.Start(0, 1, 2)
		time.Sleep(time.Minute)
		if !l.Servers[1].Volume("v").UUID().IsZero() {
			l.T.Fatal("the volume was created again")
		}
		l.Must(l.Operator(1).Init(l.T.Context(), "v", client.InitRequest{Content: client.InitZero}))
		l.await("a has a copy again", func() bool { return len(l.status(1, "v").InSync) == 3 })
		l.write(1, "v", "anew")
		l.reads(0, "v", "anew")
	})
}

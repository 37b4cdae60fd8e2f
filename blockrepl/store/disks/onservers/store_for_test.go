package disks_test

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestImageAtTheOperatorsPathUsesTheStoreThatListsIt(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		path, change := pathOf("d2")+"/hit.img", l.Change
		l.tables[0].StoreFor = []string{path}
		l.Change = func(o *server.Options) {
			change(o)
			o.Volumes = []volume.Options{{Name: "hit", Size: 1 << 20, Servers: l.Volume.Servers, OnDegraded: roster.Majority}}
			if o.ID.String() == "a" {
				o.OpenImage, o.Volumes[0].Image = o.DiskHost.OpenImage, path
			}
		}
		awaitLogOn := func(disk, content string) {
			l.await("the log is on "+disk, func() bool { return l.Servers[0].Volume("hit").Store().Disk == disk })
			l.holds("hit", content)
		}
		l.Start(0, 1, 2)
		l.healthy("hit")
		l.write(0, "hit", "first")
		awaitLogOn("d0", "first")
		time.Sleep(10 * time.Second) // past the checkpoint

		l.drives["d0"].Fail()
		l.excluded("hit")
		l.write(1, "hit", "later")
		l.repair("d0")
		awaitLogOn("d0", "later")

		tables := []disks.Config{table("d0"), table("d1")}
		tables[1].StoreFor = []string{path}
		if err := l.Servers[0].UseDisks(tables[1:]); err == nil || !strings.Contains(err.Error(), "the log of hit") {
			t.Errorf("a reload without the disk: got %v, want a refusal", err)
		}
		l.Must(nil, l.Servers[0].UseDisks(tables))
		awaitLogOn("d1", "later")
		l.Must(l.Operator(0).DrainDisk(t.Context(), client.DiskDrainRequest{Server: "a", Disk: "d1"}))
		awaitLogOn(disks.Data, "later")
		if l.resynced("hit") {
			t.Error("the copy has lost its log")
		}
	})
}

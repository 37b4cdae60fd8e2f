package commands

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestRestoreAllFailsForAVolumeWhoseOldMomentsAreGone(t *testing.T) {
	atCluster(t, func(old operator) {
		change := old.Change
		old.Change = func(o *server.Options) {
			change(o)
			o.Archive.Bases, o.Archive.Keep, o.RingBytes = time.Minute, retention.Keep{Age: time.Minute}, 256<<10
		}
		old.KillAll()
		old.Start(0, 1, 2)
		old.AwaitHealthy(0, 1, 2)
		old.do("volume create db 1MiB", 0, "")
		old.Must(servertest.APIOf(old.Servers[0]).SetUnchecked(old.T.Context(), "db", client.SetRequest{KeepBytes: 1 << 16})) // so that an outage makes a gap
		old.put("db", 0, "monday")
		old.settle()
		old.settle()
		monday := time.Now()

		old.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0, 1, 2)
		r := servertest.Seeded(t)
		for range 10 {
			old.put("db", 0, string(servertest.Noise(r, 256<<10)))
			old.settle()
		}
		old.bucket.SetFaults(archivetest.Faults{}, 0, 1, 2)
		old.do("volume create young 1MiB", 0, "")
		for range 20 { // until pruning has dropped all before the gap
			old.put("db", 0, "tuesday")
			old.settle()
		}
		old.do("events", 0, "the archive has a gap")

		o, _ := old.burnDown(1, "lab")
		wantAll(t, o.do("backup restore --all --at "+time.Until(monday).String(), term.ExitError, "not restored: db"),
			"does not reach back so far", "young (", "is left out: it was created later")
		o.wantVolumes("vol0")
	})
}

func TestRestoreAllNamesAVolumeThatTheListsHide(t *testing.T) {
	atCluster(t, func(old operator) {
		old.put("vol0", 0, "data")
		time.Sleep(time.Hour) // virtual time
		old.do("volume create db 1MiB", 0, "")
		old.put("db", 0, "data")
		o, _ := old.burnDown(1, "lab")
		o.bucket.SetFaults(archivetest.Faults{ListLag: 10 * time.Minute}, 0)
		wantAll(t, o.do("backup restore --all", term.ExitError, "not restored: db"), "lists lag")
		o.wantVolumes("vol0")
		o.do("backup list", 0, "lists lag")
		o.bucket.SetFaults(archivetest.Faults{}, 0)
		o.do("backup restore --all db", 0, "1 restored")
		o.want("db", 0, "data")
	})
}

package commands

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
)

// withDays makes the volume db, with the snapshots monday (held), tuesday and brief (which expires in 5 minutes).
func (o operator) withDays() {
	o.do("volume create db 2MiB --iops 500", 0, "")
	for _, snapshot := range []string{"monday --hold", "tuesday", "brief --expire 5min"} {
		o.put("db", 0, snapshot)
		o.do("snapshot create db@"+snapshot, 0, "")
		o.settle()
	}
	o.put("db", 0, "newest")
	o.do("backup wait db", 0, "")
}

func TestRestoreBringsBackSnapshots(t *testing.T) {
	atCluster(t, func(old operator) {
		old.withDays()
		o, _ := old.burnDown(3, "lab")
		time.Sleep(5 * time.Minute) // virtual time
		o.do("backup restore --all db --with-snapshots --dry-run", 0, "and 2 snapshots")
		wantAll(t, o.do("backup restore --all db --with-snapshots", 0, "and 2 snapshots"), "have expired: brief")
		o.do("backup restore --all db --with-snapshots", 0, "db is here already")
		o.do("snapshot remove db@monday", term.ExitRefused, "is held")
		o.do("backup wait db", 0, "")
		o.do("backup restore db --with-snapshots --at monday", term.ExitRefused, "--at monday --with-snapshots")

		wantAll(t, o.do("backup restore then --source db@monday --with-snapshots", 0, "and 1 snapshot"), "newer than the restored state: tuesday")
		o.want("then", 0, "monday")
		o.do("backup restore plain --source db", 0, "snapshots stay in the archive")
		o.do("backup restore plain --source db --with-snapshots", term.ExitRefused, "only a new volume")

		o.do("project create shop --volumes shop-* --max-snapshots 3", 0, "")
		o.do("volume create shop-a.partial 1MiB --servers a,b,c", 0, "")
		o.Must(o.Operator(1).FromArchive(o.T.Context(), "shop-a.partial", client.FromArchiveRequest{Volume: "db", WithSnapshots: true})) // at a slave
		o.do("backup restore shop-a --source db", term.ExitRefused, "unfinished restore with snapshots")
		o.do("backup restore shop-a --source db --with-snapshots", 0, "and 2 snapshots")
		o.do("volume create back.partial 1MiB", 0, "")
		o.Must(o.Operator(0).FromArchive(o.T.Context(), "back.partial", client.FromArchiveRequest{Volume: "db", WithSnapshots: true}))
		o.do("backup restore back --source db@monday --with-snapshots", 0, "was resumed") // with fewer snapshots, and older content
		o.want("back", 0, "monday")
		o.do("snapshot create back@tuesday", 0, "")
		o.do("backup restore shop-b --source db --with-snapshots --dry-run", term.ExitRefused, "uses 2, and this command needs 2 more")
	})
}

func TestRestoreNamesTheSnapshotsThatTheArchiveLacks(t *testing.T) {
	atCluster(t, func(old operator) {
		old.withDays()
		a := &archive.Archive{Store: old.bucket.At(0), Volume: old.Servers[0].Volume("db").UUID()}
		o, _ := old.burnDown(1, "lab")
		o.Must(a.Describe(o.T.Context(), func(d *archive.Description) *archive.Description {
			d.Snapshots[0].Number = 1 // before the first base
			return d
		}))
		o.do("backup restore db --with-snapshots", term.ExitRefused, "the snapshots monday cannot be restored")
		o.do("backup restore db --with-snapshots --accept-loss", 0, "cannot supply them: monday")
	})
}

func TestRestoreWithSnapshotsWritesEachDifferenceOnce(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		random := servertest.Seeded(t)
		o.do("volume create db 2MiB", 0, "")
		o.put("db", 0, string(servertest.Noise(random, 1<<20)))
		for _, name := range []string{"one", "two", "three"} {
			o.settle()
			o.do("snapshot create db@"+name, 0, "")
			o.put("db", 4096, string(servertest.Noise(random, 8192)))
		}
		o.do("backup wait db", 0, "")
		o.do("volume create new.partial 2MiB", 0, "")
		r, err := o.Operator(0).FromArchive(o.T.Context(), "new.partial", client.FromArchiveRequest{Volume: "db", WithSnapshots: true})
		if err != nil || r.WrittenBytes != 1<<20+3*8192 || r.WithSnapshots.Bytes != 3*8192 {
			t.Errorf("got %d written bytes and %+v, %v", r.WrittenBytes, r.WithSnapshots, err)
		}
	})
}

func TestRestoreCountsTheSpaceOfSnapshots(t *testing.T) {
	atCluster(t, func(o operator) {
		o.withDays()
		host := o.Servers[2].Host()
		disk := host.Stores.Data.Reclaim.Disk()
		o.Must(host.Reservations.Take("other", reservation.SpaceRequest{On: reservation.Journal, Request: placement.Request{Bytes: disk.Free - disk.Scarce() + 1<<20}}))
		o.do("backup restore whole --source db --with-snapshots", term.ExitError, "the journal's disk of server c lacks")
	})
}

// Bug: the command named the options of the volume that had the snapshot, and set those of the present volume.
func TestRestoreNamesTheOptionsThatItSets(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		o.withDays()
		o.do("snapshot release db@monday", 0, "")
		o.do("volume remove db --yes", 0, "")
		o.settle()
		o.do("backup restore db", 0, "")
		o.do("volume set db iops=700", 0, "")
		o.do("backup wait db", 0, "")
		o.do("backup restore old --source db@monday", 0, "iops 700")
		o.do("volume show old", 0, "700")
	})
}

// Bug: after a move by a restore, the name stayed ambiguous because the old machines had run on for a minute.
func TestMovedVolumeHasItsNameInItsOwnCluster(t *testing.T) {
	atCluster(t, func(old operator) {
		old.withDays()
		moved, _ := old.secondSite(1, old.Servers[0].Host().Cluster)
		moved.do("backup restore --all db", 0, "1 restored")
		moved.put("db", 0, "moved")
		old.Kill(2)
		old.do("snapshot create db@idle", 0, "") // a record, but no write
		time.Sleep(3 * time.Minute)              // virtual time
		moved.do("backup restore check --source db", 0, "its original kept running")
		moved.want("check", 0, "moved")
		old.do("backup restore check --source db", term.ExitUsage, "several volumes")
	})
}

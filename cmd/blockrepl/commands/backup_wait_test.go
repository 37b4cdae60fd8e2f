package commands

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Bug: a master that was cut off took its own last record for the volume's. Server a cannot tell whether b and c have
// died, or have taken the volume over. With d it still reaches half of the cluster.
func TestBackupWaitAndStatusDoNotGoByAMasterThatIsCutOff(t *testing.T) {
	atClusterOf(t, 4, func(o operator) {
		o.do("volume create db 1MiB --servers a,b,c", 0, "")
		o.do("volume remove vol0 --yes", 0, "")
		o.put("db", 0, "data")
		o.do("backup wait db", 0, "can be restored")
		o.do("backup status", 0, "db")
		o.Kill(1)
		o.Kill(2)
		o.settle()
		o.do("backup wait db --timeout 2m", term.ExitUnhealthy, "the newest state of db cannot be confirmed")
		o.do("backup wait --all --timeout 2m", term.ExitUnhealthy, "the newest state of db cannot be confirmed")
		o.do("backup status", term.ExitUnhealthy, "may lack newer writes")
		o.Start(1)
		o.do("backup wait db --timeout 2m", 0, "can be restored")
		o.settle()
		o.do("backup status", 0, "has everything")
	})
}

func TestServerJudgesABackupByTheGoalOfTheWait(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB --servers a,b,c", 0, "")
		o.put("db", 0, "data")
		o.settle()
		o.do("backup wait db", 0, "can be restored")
		for number, want := range map[uint64]bool{1: true, 1 << 20: false} {
			current, err := o.Operator(1).PollBackup(o.T.Context(), "db", &client.BackupVerdict{Number: number}, nil)
			if v := current.Verdict; err != nil || v == nil || v.Complete != want || v.Number != number {
				o.T.Errorf("goal %d: got %+v, %v; want complete: %t", number, v, err, want)
			}
		}
	})
}

// The servers' memory of the archive proves nothing, because they may have been put back in time with that memory.
func TestBackupWaitNeedsOneServerThatReadsTheArchive(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB --servers a,b,c", 0, "")
		o.put("db", 0, "data")
		o.settle()
		o.do("backup wait db", 0, "can be restored")
		o.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0) // the master
		o.do("backup wait db --timeout 1m", 0, "can be restored")
		o.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0, 1, 2)
		o.do("backup wait db --timeout 1m", term.ExitUnhealthy, "cannot read where the archive ends")
		o.bucket.SetFaults(archivetest.Faults{}, 0, 1, 2)
		o.do("backup wait db --timeout 10m", 0, "can be restored")
	})
}

func TestBackupWaitForAllVolumes(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB --servers b,c", 0, "")
		o.do("volume create cache 1MiB --backup no", 0, "")
		o.do("backup wait", term.ExitUsage, "want VOLUME, or --all")
		o.do("backup wait db --all", term.ExitUsage, "want VOLUME, or --all")
		o.do("backup wait bd", term.ExitError, `has no volume "bd"`)
		o.do("backup wait --all", 0, "vol0 can be restored")

		o.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0, 1, 2)
		o.ConnectTo(1, "db").Write(0, []byte("data"))
		o.do("backup wait --all --timeout 1m", term.ExitUnhealthy, "does not yet have all of db")
		o.bucket.SetFaults(archivetest.Faults{}, 0, 1, 2)
		wantAll(t, o.do("backup wait --all", 0, "db can be restored"), "cache is not archived: it has backup=no")
		o.do("backup wait --all --json", 0, `"db": {`)

		o.Kill(1)
		o.Kill(2)
		o.settle()
		o.do("backup wait --all --timeout 1m", term.ExitUnhealthy, "cannot know all volumes")
	})
}

// Bug: a restore of the cluster brought back a volume that was removed just before the wait.
func TestBackupWaitForAllWaitsForRemovals(t *testing.T) {
	atCluster(t, func(o operator) {
		o.put("vol0", 0, "data")
		o.do("backup wait --all", 0, "vol0 can be restored")
		o.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0, 1, 2)
		o.do("volume remove vol0 --yes", 0, "")
		o.do("backup wait --all --timeout 1m", term.ExitUnhealthy, "the removals (vol0)")
		o.bucket.SetFaults(archivetest.Faults{}, 0, 1, 2)
		o.do("backup wait --all", 0, "")
		o.do("backup list", 0, "removed")
	})
}

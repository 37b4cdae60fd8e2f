package commands

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// blankCopy answers as a server of 0.4.0 that is about to get a copy of db.
type blankCopy struct{}

func (blankCopy) RoundTrip(r *http.Request) (*http.Response, error) {
	rec := httptest.NewRecorder()
	switch r.URL.Path {
	case "/v1/volumes":
		answering(client.VolumeList{Volumes: []client.VolumeLine{{Name: "db"}}})(rec, r)
	case "/v1/status":
		answering(client.Status{Server: "d", Volumes: []client.VolumeStatus{{Name: "db", Archive: &client.ArchiveStatus{Unused: true}}}})(rec, r)
	default:
		http.NotFound(rec, r)
	}
	return rec.Result(), nil
}

// Bug: the command waited for number 0 there. If the copy went away, it asked again and again without a pause.
func TestBackupWaitDoesNotGoByABlankCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		env := Env{Stdout: &out, Stderr: &out, Transport: func(client.Addr) http.RoundTripper { return blankCopy{} }}
		if code := Run(t.Context(), strings.Fields("backup wait db --timeout 1m"), env); code != term.ExitUnhealthy || !strings.Contains(out.String(), "does not know the master") {
			t.Errorf("exit %d: %s", code, &out)
		}
	})
}

// Bug: a master that was cut off took its own last record for the volume's. Server a cannot tell whether b and c have
// died, or have taken the volume over. With d it still reaches half of the cluster.
func TestBackupWaitAndStatusDoNotGoByAMasterThatIsCutOff(t *testing.T) {
	for name, hidden := range map[string]bool{"this release": false, "a master of 0.4.0": true} {
		t.Run(name, func(t *testing.T) {
			atClusterOf(t, 4, func(o operator) {
				o.do("volume create db 1MiB --servers a,b,c", 0, "")
				o.do("volume remove vol0 --yes", 0, "")
				if hidden {
					o.Hide(0, "current-backup")
				}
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
		})
	}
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

func TestBackupWaitSaysThatOldServersAnswerFromMemory(t *testing.T) {
	atCluster(t, func(o operator) {
		const remark = "the store was not checked for db"
		o.do("volume create db 1MiB --servers a,b,c", 0, "")
		o.put("db", 0, "data")
		o.settle()
		o.Hide(0, "archive-end")
		if out := o.do("backup wait db", 0, "can be restored"); strings.Contains(out, remark) {
			o.T.Errorf("no upgraded slave has checked the store: %s", out)
		}
		o.Hide(1, "archive-end")
		o.Hide(2, "archive-end")
		o.do("backup wait db", 0, remark)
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

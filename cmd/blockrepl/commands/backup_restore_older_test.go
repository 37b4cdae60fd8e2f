package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// wantOnlyMondayOnRequest checks that a restore with these flags is refused for a reason, and that both ways which the
// refusal names give Monday's state of db.
func (o operator) wantOnlyMondayOnRequest(flags, reason string) {
	o.T.Helper()
	_, named, found := strings.Cut(o.do("backup restore older --source db "+flags, term.ExitError, reason), "backup restore NEW ")
	if !found {
		o.T.Fatal("the refusal names no moment")
	}
	named, _, _ = strings.Cut(named, "\n")
	o.do("backup restore named --servers a "+named, 0, "named holds")
	o.want("named", 0, "monday's")
	o.do("backup restore accepted --servers a --source db --accept-loss "+flags, 0, "accepted holds")
	o.want("accepted", 0, "monday's")
}

func TestNewestStateBehindAGapIsNotReplacedByAnOlderOne(t *testing.T) {
	atCluster(t, func(old operator) {
		change := old.Change
		old.Change = func(o *server.Options) { change(o); o.RingBytes = 256 << 10 } // so that an outage makes a gap
		old.KillAll()
		old.Start(0, 1, 2)
		old.AwaitHealthy(0, 1, 2)
		old.do("volume create db 1MiB", 0, "")
		old.Must(servertest.APIOf(old.Servers[0]).SetUnchecked(old.T.Context(), "db", client.SetRequest{KeepBytes: 1 << 16}))
		old.put("db", 0, "monday's")
		old.do("backup wait db", 0, "")
		old.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0, 1, 2)
		random := servertest.Seeded(t)
		for range 10 {
			old.put("db", 0, string(servertest.Noise(random, 256<<10)))
			old.settle()
		}
		old.bucket.SetFaults(archivetest.Faults{NoChunks: true}, 0, 1, 2)
		old.put("db", 0, "tuesday's")
		time.Sleep(10 * time.Minute) // virtual time, in which the servers try again
		old.do("events", 0, "the archive has a gap")
		o, _ := old.burnDown(1, "second")
		o.wantOnlyMondayOnRequest("", "cannot be restored before the next base")
	})
}

func TestTimeAfterTheEndOfABackupIsNotReplacedByThatEnd(t *testing.T) {
	for reason, stop := range map[string]func(operator){
		"have yet to be sent": func(o operator) { o.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 1, 2) },
		"has backup=no":       func(o operator) { o.do("volume set db backup=no", 0, ""); o.settle() },
	} {
		t.Run(reason, func(t *testing.T) {
			atCluster(t, func(o operator) {
				o.do("volume create db 1MiB --servers b,c", 0, "")
				o.put("db", 0, "monday's")
				o.do("backup wait db", 0, "")
				o.settle()
				o.do("backup restore idle --source db --dry-run --at "+instant(), 0, "")
				stop(o)
				before := instant()
				o.put("db", 0, "tuesday's")
				if reason != "has backup=no" {
					o.do("backup restore idle --source db --dry-run --at "+before, 0, "")
				}
				o.wantOnlyMondayOnRequest("--at "+instant(), reason)
			})
		})
	}
}

func TestTimeAfterAnUnsentFirstWriteIsNotRestoredAsZeroes(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB --servers b,c", 0, "")
		o.do("backup wait db", 0, "")
		o.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 1, 2)
		before := instant()
		o.put("db", 0, "monday's")
		o.do("backup restore old --source db --dry-run --at "+before, 0, "")
		o.do("backup restore old --source db --dry-run --at "+instant(), term.ExitError, "have yet to be sent")
	})
}

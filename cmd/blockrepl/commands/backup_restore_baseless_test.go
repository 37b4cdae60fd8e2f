package commands

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// restoredWithoutBase returns a cluster that has restored Monday's db, as db and as copy, and stores no base of either.
func restoredWithoutBase(old operator) (o operator, source string) {
	old.do("volume create db 1MiB", 0, "")
	old.put("db", 0, "monday's")
	old.settle()
	old.do("snapshot create db@monday", 0, "")
	old.put("db", 0, "tuesday's")
	source = old.Servers[0].Volume("db").UUID().String()[:8]
	old.settle()
	o, _ = old.burnDown(1, "second")
	o.bucket.SetFaults(archivetest.Faults{NoChunks: true}, 0)
	o.do("backup restore db --at monday", 0, "db holds")
	o.do("backup restore copy --source "+source+"@monday", 0, "copy holds")
	o.settle() // in which the servers begin to send the records
	o.put("db", 0, "wednesday's")
	o.settle()
	return o, source
}

func TestVolumeWithoutABaseIsRestoredFromItsOrigin(t *testing.T) {
	for name, hasHead := range map[string]bool{"with records": true, "only described": false} {
		t.Run(name, func(t *testing.T) {
			atCluster(t, func(old operator) {
				o, source := restoredWithoutBase(old)
				id := o.Servers[0].Volume("db").UUID().String()
				o.do("backup drill db --dry-run", term.ExitUnhealthy, "still not restorable")
				o, _ = o.burnDown(1, "third")
				o.bucket.SetFaults(archivetest.Faults{}, 0)
				if !hasHead {
					o.bucket.Lose("heads/"+id, func(all []string) []string { return all })
					o.bucket.Lose(id+"/records/", func(all []string) []string { return all })
				}
				note := id[:8] + " has no base (full backup) in the archive, so this is the state from which it began: that of " + source
				if hasHead { // the archive shows that db was written to
					for _, unasked := range []string{"db --dry-run", "db", "--all db --cluster second"} {
						o.do("backup restore "+unasked, term.ExitError, "blockrepl backup restore NEW --source "+source+" --at monday")
					}
				}
				o.do("backup restore copy --dry-run", 0, "has no base (full backup) in the archive")
				o.do("backup restore db --dry-run --accept-loss", 0, note)
				o.do("backup restore --all db copy --cluster second --accept-loss", 0, note)
				o.want("db", 0, "monday's")
				o.want("copy", 0, "monday's")

				o.do("backup wait db", 0, "can be restored")
				o.do("backup restore --all db", 0, "0 restored, 1 here already")
				o.put("db", 0, "thursday's")
				o, _ = o.burnDown(1, "fourth")
				o.do("backup restore --all db", 0, "1 restored, 2 left out")
				o.want("db", 0, "thursday's")
			})
		})
	}
}

func TestCopyThatIsRestoredFromItsOriginDoesNotReplaceThat(t *testing.T) {
	atCluster(t, func(old operator) {
		old.do("volume create db 1MiB", 0, "")
		old.put("db", 0, "monday's")
		old.settle()
		old.bucket.SetFaults(archivetest.Faults{NoChunks: true}, 0, 1, 2)
		old.do("backup restore copy --source db", 0, "copy holds")
		o, _ := old.burnDown(1, "lab")
		o.bucket.SetFaults(archivetest.Faults{}, 0)
		o.do("backup restore copy", 0, "has no base (full backup) in the archive")
		o, _ = o.burnDown(1, "lab")
		o.do("backup restore --all db copy", 0, "2 restored")
		o.want("db", 0, "monday's")
	})
}

// Its bases may have been lost, and its origin is too old to stand in for it unasked.
func TestVolumeThatRanForDaysIsNotRestoredFromItsOrigin(t *testing.T) {
	atCluster(t, func(old operator) {
		o, source := restoredWithoutBase(old)
		o.Kill(0)
		time.Sleep(25 * time.Hour)
		o.Start(0)
		o, _ = o.burnDown(1, "third")
		o.do("backup restore --all db", term.ExitError, "blockrepl backup restore NEW --source "+source+" --at ")
	})
}

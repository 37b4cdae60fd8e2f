package commands

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// instant returns the present as --at takes it, well apart from the changes before and after it.
func instant() string {
	time.Sleep(2 * time.Second) // virtual time
	defer time.Sleep(2 * time.Second)
	return time.Now().UTC().Format(time.RFC3339)
}

func (o operator) idOf(volume string) string { return o.Servers[0].Volume(volume).UUID().String() }

// swapNames gives db and its clone each other's names, and returns a time before that and one after it.
func (o operator) swapNames() (before, after string) {
	o.do("volume create db 1MiB", 0, "")
	o.put("db", 0, "live")
	o.do("snapshot create db@monday", 0, "")
	o.do("volume clone db@monday next", 0, "")
	o.put("next", 0, "test")
	o.settle()
	before = instant()
	for _, names := range []string{"db spare", "next db", "spare next"} {
		o.do("volume rename "+names, 0, "")
		o.settle()
	}
	return before, instant()
}

func TestRestoreToATimeGivesTheVolumeThatHadTheName(t *testing.T) {
	atCluster(t, func(o operator) {
		before, after := o.swapNames()
		live := o.idOf("next")[:8]
		o.do("volume remove db --yes --disconnect", 0, "")
		nobody := instant()
		o.do("volume undelete db", 0, "")
		o.settle()
		o.do("backup list", 0, "former names: db, spare")
		wantAll(t, o.do("backup list db", 0, ""), "called next: cloned from "+live, "called db: renamed at", "called db: undeleted at")

		o, _ = o.burnDown(1, "lab")
		for name, c := range map[string]struct{ source, at, want string }{
			"r1": {"db", before, "live"}, "r2": {"next", before, "test"}, "r3": {"db", after, "test"}, "r4": {"next", after, "live"},
		} {
			o.do("backup restore "+name+" --source "+c.source+" --at "+c.at, 0, "")
			o.want(name, 0, c.want)
		}
		o.do("backup restore r5 --source db --at "+nobody, term.ExitError, live+", called db from")
		o.do("backup restore r5 --source spare", term.ExitError, live+", called spare from")
	})
}

// A server of 0.4.0 drops the terms when it replaces a description.
func TestSwapThatTheArchiveHasNotRecordedIsRefused(t *testing.T) {
	atCluster(t, func(o operator) {
		before, after := o.swapNames()
		live, volumes := o.idOf("next")[:8], []*archive.Archive{}
		for _, name := range []string{"db", "next"} {
			volumes = append(volumes, &archive.Archive{Store: o.bucket.At(0), Volume: o.Servers[0].Volume(name).UUID()})
		}
		o, _ = o.burnDown(1, "lab")
		for _, a := range volumes {
			o.Must(a.Describe(t.Context(), func(d *archive.Description) *archive.Description {
				d.Terms = nil
				return d
			}))
		}
		o.do("backup restore r1 --source db --at "+before, term.ExitUsage, live+", called next")
		o.do("backup restore r1 --source "+live+" --at "+before, 0, "")
		o.want("r1", 0, "live")
		o.do("backup restore r2 --source db --at "+after, 0, "")
		o.want("r2", 0, "test")
	})
}

func TestBackupRemoveSparesWhatARestoredVolumeNeeds(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB", 0, "")
		o.put("db", 0, "data")
		o.settle()
		source := o.idOf("db")[:8]
		o.do("volume remove db --yes --disconnect", 0, "")
		o, reads := o.burnDown(1, "lab")
		remove := "backup remove " + source + " --yes"

		reads.reset(time.Minute)
		o.bucket.SetFaults(archivetest.Faults{NoChunks: true}, 0)
		restored := make(chan struct{})
		go func() {
			defer close(restored)
			o.do("backup restore db", 0, "db holds")
		}()
		for o.Servers[0].Volume("db.partial") == nil || !strings.Contains(o.do("jobs", 0, ""), "restore") {
			time.Sleep(time.Second)
		}
		o.do(remove, term.ExitRefused, "is reading the backups")
		<-restored
		reads.reset(0)
		o.do(remove, term.ExitRefused, "has no base of its own") // it is not described yet
		o, _ = o.burnDown(1, "lab")
		o.do(remove, term.ExitRefused, "has no base of its own")

		o.bucket.SetFaults(archivetest.Faults{}, 0)
		o.do("backup restore db", 0, "db holds")
		o.do("backup wait db", 0, "")
		o.do(remove, 0, "deleted")
		o.do("backup restore again --source db", 0, "")
		o.want("again", 0, "data")
	})
}

func TestBackupRemoveSparesThePredecessorOfARecoveredVolume(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB", 0, "")
		o.put("db", 0, "data")
		o.settle()
		old := o.Servers[0].Volume("db").UUID()
		o.do("volume remove db --yes --disconnect", 0, "")
		nobody := instant()
		o.settle()
		// A recovery needs disks, so the test stores the description that it would leave before its first base.
		began, _ := time.Parse(time.RFC3339, nobody)
		recovered := &archive.Archive{Store: o.bucket.At(0), Volume: record.VolumeID{7}}
		o.Must(recovered.Describe(t.Context(), func(*archive.Description) *archive.Description {
			return &archive.Description{Name: "db", Size: 1 << 20, Written: began, Terms: []terms.Event{
				{Cause: terms.Created, Name: "db", Time: began}, {Cause: terms.Recovered, Origin: terms.Origin{Volume: old}}}}
		}))
		o.do("backup remove "+old.String()+" --yes", term.ExitRefused, "has no base of its own")
		o.do("backup restore db", term.ExitError, "--source "+old.String()[:8])
	})
}

func TestPruningSparesWhatARestoredVolumeNeeds(t *testing.T) {
	atCluster(t, func(o operator) {
		o.Servers[0].Uploader().Use(&uploader.Options{Store: o.bucket.At(0), Bases: time.Minute, Keep: retention.Keep{Age: time.Minute}})
		o.bucket.SetFaults(archivetest.Faults{NoChunks: true}, 2)
		o.do("volume create db 1MiB --servers a", 0, "")
		o.put("db", 0, "monday's")
		o.do("backup wait db", 0, "")
		o.do("backup restore copy --source db --servers c", 0, "")
		goOn := func() {
			for range 4 {
				o.put("db", 0, instant())
				time.Sleep(75 * time.Second)
			}
		}
		goOn()
		o.do("backup restore again --source copy --servers a", 0, "has no base (full backup) in the archive")
		o.want("again", 0, "monday's")

		o.bucket.SetFaults(archivetest.Faults{}, 2)
		o.do("backup wait copy --timeout 1h", 0, "")
		before := o.do("backup list db --json", 0, "")
		goOn()
		firstNumber := regexp.MustCompile(`"first_number": \d+`)
		if first := firstNumber.FindString(before); first == firstNumber.FindString(o.do("backup list db --json", 0, "")) {
			t.Errorf("nothing is pruned although the copy has a base: %s", first)
		}
	})
}

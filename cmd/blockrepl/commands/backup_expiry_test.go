package commands

import (
	"context"
	"io/fs"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/browse"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

var keepAMinute = uploader.Options{Bases: time.Minute, Keep: retention.Keep{Age: time.Minute}}

func (o operator) archiveWith(options uploader.Options) {
	for i, s := range o.Servers {
		own := options
		own.Store = o.bucket.At(i)
		s.Uploader().Use(&own)
	}
}

// overwrite writes to db until its earlier backups have expired under keepAMinute. The time is virtual.
func (o operator) overwrite() {
	for range 4 {
		o.put("db", 0, instant())
		time.Sleep(75 * time.Second)
	}
}

func (o operator) countObjects(part string) (n int) {
	store, _ := o.bucket.Copy()
	for name := range store.Objects {
		if strings.Contains(name, part) {
			n++
		}
	}
	return n
}

// cloneDB makes db and its clone twin, whose state needs a base and a record, and returns the id of twin.
func (o operator) cloneDB() string {
	o.do("volume create db 1MiB", 0, "")
	o.put("db", 0, "monday's")
	o.do("backup wait db", 0, "")
	o.put("db", 8192, "noon")
	o.do("snapshot create db@monday", 0, "")
	o.put("db", 0, "tuesday's")
	o.do("volume clone db@monday twin", 0, "")
	o.do("backup wait twin", 0, "can be restored")
	return o.idOf("twin")
}

func (o operator) wantMonday(name, flags string) {
	o.T.Helper()
	o.do("backup restore "+name+" --backup no "+flags, 0, "")
	o.want(name, 0, "monday's")
	o.want(name, 8192, "noon")
}

func TestUnwrittenCloneCostsNothingAndOutlivesOriginAndCluster(t *testing.T) {
	atCluster(t, func(o operator) {
		id := o.cloneDB()
		o.want("twin", 0, "monday's")
		o.do("volume resize twin 2MiB", 0, "")
		o.do("snapshot create twin@fresh", 0, "")
		o.do("backup wait twin", 0, "")
		o.do("volume clone twin@fresh triplet", 0, "")
		o.Kill(1)
		o.Start(1)
		o.do("volume remove db --yes --disconnect", 0, "")
		o.archiveWith(uploader.Options{Keep: retention.Keep{Removed: time.Minute}})
		time.Sleep(4 * time.Minute) // virtual time
		wantAll(t, o.do("backup status", 0, "shared with its origin"), "the removed volume db", "the clone twin")
		o.do("backup remove db --yes", term.ExitRefused, "copy_clones=true")
		o.do("backup list twin", 0, "shared with its origin")
		o.do("backup verify twin --read-data", 0, "")
		o.do("backup drill twin", 0, "passed")
		if n := o.countObjects("volumes/"+id) + o.countObjects("volumes/"+o.idOf("triplet")); n > 0 {
			o.T.Errorf("the clones have %d objects", n)
		}
		disk, err := browse.New(o.Servers[1], slog.New(slog.DiscardHandler)).Open(o.T.Context(), "twin", "")
		o.Must(nil, err)
		got := make([]byte, 2<<20)
		if err := disk.ReadAt(o.T.Context(), got, 0); err != nil || string(got[:8]) != "monday's" {
			o.T.Errorf("the open backup has %q, %v", got[:8], err)
		}
		disk.Close()

		o, _ = o.burnDown(1, "lab")
		o.do("backup restore --all --with-snapshots", 0, "3 restored")
		o.want("triplet", 8192, "noon")
		o.do("snapshot list twin", 0, "fresh")
		o.do("backup wait --all", 0, "")
		o.wantMonday("again", "--source twin") // the restored volume has replaced the clone, so the name is not ambiguous
	})
}

func TestCloneKeepsItsMomentsBeforeTheFirstWrite(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		o.cloneDB()
		before := instant()
		o.settle()
		o.bucket.SetFaults(archivetest.Faults{NoChunks: true}, 0)
		o.put("twin", 0, "changed!")
		o.do("snapshot create twin@changed", 0, "")
		o.do("backup wait twin --timeout 1m", term.ExitUnhealthy, "")
		o.do("backup restore r0 --source twin@changed", term.ExitError, "")
		o.do("backup restore r0 --source twin --at "+instant(), term.ExitError, "before its first write")
		o.do("backup restore r0 --source twin", term.ExitError, "cannot be restored before the next base")
		o.do("backup restore r0 --source twin --dry-run --json --accept-loss", 0, `"lost": true`)
		o.bucket.SetFaults(archivetest.Faults{}, 0)
		o.do("backup wait twin --timeout 1h", 0, "")
		o.wantMonday("r1", "--source twin --at "+before)
		o.do("backup restore r2 --source twin", 0, "")
		o.want("r2", 0, "changed!")
	})
}

func TestCloneGetsItsOwnBackupWhenItsOriginsCannotServe(t *testing.T) {
	for name, upset := range map[string]func(o operator){
		"expired": func(o operator) {
			o.do("snapshot remove db@monday", 0, "")
			o.archiveWith(keepAMinute)
			o.overwrite()
		},
		"lost":        func(o operator) { o.bucket.Lose("records/", func(all []string) []string { return all }) },
		"copy_clones": func(o operator) { o.archiveWith(uploader.Options{CopyClones: true}) },
		"different": func(o operator) {
			a := &archive.Archive{Store: o.bucket.At(0), Volume: o.Servers[0].Volume("twin").UUID()}
			o.Must(a.Describe(o.T.Context(), func(d *archive.Description) *archive.Description {
				d.SameAs.Origin = archive.SharedState{Volume: d.SameAs.Origin.Volume, Number: o.Servers[0].Volume("db").State().Committed}
				return d
			}))
			o.archiveWith(uploader.Options{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			atClusterOf(t, 1, func(o operator) {
				id := o.cloneDB()
				upset(o)
				time.Sleep(6 * time.Minute) // virtual time, for the next check
				o.do("volume remove db --yes --disconnect", 0, "")
				o.do("backup remove db --yes --accept-loss", 0, "deleted")
				o.wantMonday("again", "--source "+id)
			})
		})
	}
}

func TestPruningSparesACloneThatCannotUpload(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB --servers a", 0, "")
		o.put("db", 0, "monday's")
		o.put("db", 8192, "noon")
		o.do("backup wait db", 0, "")
		o.do("snapshot create db@monday", 0, "")
		o.do("volume clone db@monday twin --servers c", 0, "")
		o.do("backup wait twin", 0, "")
		o.do("snapshot remove db@monday", 0, "")
		o.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 2)
		o.archiveWith(keepAMinute)
		o.overwrite()
		_, out := o.try("backup status")
		wantAll(t, out, "expired backups stay, because the clone twin")
		o.wantMonday("again", "--source twin --servers a")
	})
}

func TestBackupsOfRemovedVolumesExpireOnlyWithTheSetting(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		twin, db := o.cloneDB(), o.idOf("db")
		o.archiveWith(keepAMinute)
		o.do("volume remove db --yes --disconnect", 0, "")
		o.do("volume remove twin --yes --disconnect", 0, "")
		time.Sleep(5 * time.Minute) // virtual time
		o.archiveWith(uploader.Options{Keep: retention.Keep{Removed: 8 * time.Minute}})
		time.Sleep(2 * time.Minute)
		o.wantMonday("again", "--source twin")
		time.Sleep(6 * time.Minute)
		if n := o.countObjects(twin) + o.countObjects(db); n > 0 {
			_, status := o.try("backup status")
			o.T.Errorf("%d objects are left:\n%s", n, status)
		}
	})
}

func TestStatusNamesAnAbandonedRestoreAndItsAdviceFreesTheBackups(t *testing.T) {
	atCluster(t, func(o operator) {
		o.archiveWith(keepAMinute)
		o.do("volume create db 1MiB", 0, "")
		o.put("db", 0, "monday's")
		o.do("backup wait db", 0, "")
		db := o.Servers[0].Volume("db")
		rehearsal := &archive.Archive{Store: o.bucket.At(0), Volume: record.VolumeID{7}}
		o.Must(rehearsal.Describe(o.T.Context(), func(*archive.Description) *archive.Description {
			return &archive.Description{Cluster: "far", Name: "rehearsal", Size: 1 << 20, Written: time.Now(),
				Continues: &archive.Origin{Volume: db.UUID(), Number: db.State().Committed, Time: time.Now()}}
		}))
		o.overwrite()
		time.Sleep(retention.SilentFor / 2) // virtual time
		out := o.do("backup status", 0, "expired backups stay, because volume rehearsal")
		bases := o.countObjects("/bases/")
		o.do(regexp.MustCompile("backup remove .*").FindString(out)+" --yes", 0, "deleted")
		time.Sleep(time.Minute)
		if out := o.do("backup status", 0, ""); strings.Contains(out, "expired") || o.countObjects("/bases/") >= bases {
			o.T.Errorf("%d of %d bases are left, and the status is:\n%s", o.countObjects("/bases/"), bases, out)
		}
	})
}

// readingKeys is a store whose keys may only read.
type readingKeys struct{ objstore.Store }

func (readingKeys) Put(context.Context, string, []byte, bool) error { return fs.ErrPermission }

func (readingKeys) Delete(context.Context, string) error { return fs.ErrPermission }

func TestServerThatMayOnlyReadPinsThroughAnother(t *testing.T) {
	atCluster(t, func(o operator) {
		o.archiveWith(keepAMinute)
		o.Servers[2].Uploader().Use(&uploader.Options{Store: readingKeys{o.bucket.At(2)}})
		o.do("volume create db 1MiB --servers a", 0, "")
		o.put("db", 0, "monday's")
		o.do("backup wait db", 0, "")
		disk, err := browse.New(o.Servers[2], slog.New(slog.DiscardHandler)).Open(o.T.Context(), "db", "")
		o.Must(nil, err)
		defer disk.Close()
		o.overwrite()
		_, out := o.try("backup status")
		wantAll(t, out, "a client has a backup of db open, at server c")
		got := make([]byte, 8)
		if err := disk.ReadAt(o.T.Context(), got, 0); err != nil || string(got) != "monday's" {
			o.T.Errorf("the open backup has %q, %v", got, err)
		}
	})
}

func TestRestoreJobPinsItsBackups(t *testing.T) {
	atClusterOf(t, 1, func(o operator) {
		o.do("volume create db 1MiB", 0, "")
		o.put("db", 0, "data")
		o.do("backup wait db", 0, "")
		a := &archive.Archive{Store: o.bucket.At(0), Volume: o.Servers[0].Volume("db").UUID()}
		o, reads := o.burnDown(1, "far")
		reads.reset(10 * time.Second)
		o.Must(o.Operator(0).StartRestoreJob(o.T.Context(), client.RestoreJobRequest{}))
		var pinned bool
		var err error
		for range 300 {
			time.Sleep(time.Second) // virtual time
			_, err = retention.RemoveUnneeded(o.T.Context(), a, "db", "x", retention.Keep{}, true)
			pinned = pinned || err != nil && strings.Contains(err.Error(), "is restoring from")
		}
		if !pinned || err != nil {
			o.T.Errorf("the job's pin was seen: %v; at the end: %v", pinned, err)
		}
	})
}

package uploader

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestLockProblemWaitsOutAShortOutage(t *testing.T) {
	const day = 24 * time.Hour
	want := objstore.Retention{For: 8 * day}
	began := time.Unix(1e9, 0).Truncate(want.Period())
	until := want.Until(began)
	away := errors.New("away")
	for name, c := range map[string]struct {
		until  time.Time
		failed error
		after  time.Duration
		says   string
	}{
		"first pass":              {after: time.Hour},
		"first pass never ends":   {after: 3 * day, says: "may be missing"},
		"refused":                 {until: until, failed: fs.ErrPermission, says: "not protected"},
		"an object lacks it":      {until: until, failed: objstore.ErrUnlocked, says: "not protected"},
		"outage at the next pass": {until: until, failed: away, after: 5 * day},
		"overdue":                 {until: until, failed: away, after: 7 * day, says: "should have been extended: away"},
	} {
		got := lockProblem(want, began, objstore.ObjectLock{Until: c.until}, c.failed, began.Add(c.after))
		if (got == "") != (c.says == "") || !strings.Contains(got, c.says) {
			t.Errorf("%s: got %q, want %q", name, got, c.says)
		}
	}
}

func TestSettingsRefuseALockThatCannotWork(t *testing.T) {
	for want, change := range map[string]func(*Settings){
		"no bucket":        func(s *Settings) { s.URL = "file:///backups" },
		"want 0":           func(s *Settings) { s.Lock = units.Duration(time.Second) },
		"lock_mode":        func(s *Settings) { s.LockMode = "strict" },
		"prune \"nobody\"": func(s *Settings) { s.Prune = "nobody" },
	} {
		s := DefaultSettings()
		s.URL = "s3://backups/lab"
		s.Lock = units.Duration(time.Hour)
		change(&s)
		if got := s.Problems(); len(got) != 1 || !strings.Contains(got[0].Error(), want) {
			t.Errorf("got %v, want one problem with %q", got, want)
		}
	}
}

func TestRemovedVolumeStaysLockedForTheTimeOfKeep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		lock := objstore.Retention{For: 2 * day, Mode: objstore.Compliance}
		bucket := &archivetest.Bucket{Versioned: true, Rand: rand.New(rand.NewPCG(1, 1)), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
		o := &Options{Store: bucket.Locking(0).WithRetention(lock), Lock: lock, Keep: retention.Keep{Age: 10 * day}}
		id := record.VolumeID{1}
		d := &archive.Description{Name: "old", Size: 1 << 20, Unwritten: true, Removed: time.Now()}
		if _, err := (&archive.Archive{Store: o.Store, Volume: id}).Describe(t.Context(), func(*archive.Description) *archive.Description { return d }); err != nil {
			t.Fatal(err)
		}
		r := &removedRetention{Cluster: Cluster{Wall: time.Now, RemovedAt: func(record.VolumeID) time.Time { return time.Time{} }}}
		for age := time.Duration(0); age < 16*day; age += day / 4 {
			if err := r.step(t.Context(), o, func() []record.VolumeID { return []record.VolumeID{id, {2}} }); err != nil {
				t.Fatal(err)
			}
			has, err := bucket.Locking(0).LockOf(t.Context(), "descriptions/"+id.String())
			if left := time.Until(has.Until); err != nil || age <= o.Keep.Age && left < lock.For || age > o.Keep.Age+2*lock.For && left > 0 {
				t.Fatalf("%v after the removal, the lock lasts for %v: %v", age, left, err)
			}
			time.Sleep(day / 4) // virtual time
		}
	})
}

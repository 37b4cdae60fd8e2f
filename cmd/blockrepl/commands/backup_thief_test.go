package commands

import (
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// atLockedBucket runs f on two servers whose add-only keys use a bucket with versions.
func atLockedBucket(t *testing.T, hasLock bool, opt uploader.Options, f func(o operator)) {
	b := &archivetest.Bucket{Versioned: true, AddOnly: true, NoLock: !hasLock, Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	servertest.InBubble(t, 2, func(o *server.Options) {
		own := opt
		own.Store = b.Locking(int(o.ID[0] - 'a')).WithRetention(opt.Lock)
		o.Archive = &own
		o.Rand = rand.Uint64
		o.PeerTimeout = 10 * time.Second
	}, func(_ *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		f(operator{c, b})
	})
}

func TestStatusSaysWhatCannotBePruned(t *testing.T) {
	opt := uploader.Options{Bases: time.Minute, Keep: retention.Keep{Age: time.Minute, Count: 1}}
	atLockedBucket(t, true, opt, func(o operator) {
		conn := o.Connect(0, "db1")
		for range 3 {
			conn.Write(0, []byte("data"))
			time.Sleep(80 * time.Second) // virtual time
		}
		use := func(keep retention.Keep) { // new settings forget all that the servers have found out, as a restart does
			for i, s := range o.Servers {
				s.Uploader().Use(&uploader.Options{Store: o.bucket.Locking(i), Keep: keep})
				o.settle() // so a has asked the sender, b, while b still had the former settings
			}
		}
		for range 2 {
			o.do("backup status", term.ExitUnhealthy, `set prune = "elsewhere"`)
			o.do("status", term.ExitUnhealthy, "expired backups stay")
			use(opt.Keep)
		}
		opt.Keep.Elsewhere = true
		use(opt.Keep)
		o.do("backup status", 0, "left for `blockrepl backup prune`: 2 expired bases")
		o.do("status", 0, "")
	})
}

func TestStatusSaysThatTheBucketHasNoLock(t *testing.T) {
	atLockedBucket(t, false, uploader.Options{Lock: objstore.Retention{For: time.Hour, Mode: objstore.Compliance}}, func(o operator) {
		o.settle()
		o.do("backup status", term.ExitUnhealthy, "has no object lock") // even a volume that was never written has a description
		o.Connect(0, "db1").Write(0, []byte("data"))
		o.do("backup wait vol0", 0, "")
		o.do("backup status", term.ExitUnhealthy, "has no object lock")
		o.do("status", term.ExitUnhealthy, "has no object lock")
	})
}

func TestStatusSaysThatObjectsKeepTheModeGovernance(t *testing.T) {
	atLockedBucket(t, true, uploader.Options{Lock: objstore.Retention{For: time.Hour, Mode: objstore.Governance}}, func(o operator) {
		o.put("vol0", 0, "data")
		o.do("backup wait vol0", 0, "")
		use := func(mode objstore.LockMode) {
			o.restartArchiving(func(opt *uploader.Options) {
				opt.Lock.Mode = mode
				opt.Store = opt.Store.(objstore.Lockable).WithRetention(opt.Lock)
			})
		}
		use(objstore.Compliance)
		o.do("status", term.ExitUnhealthy, "only in the mode governance")
		o.do("backup status --json", term.ExitUnhealthy, `"mode": "governance"`)
		use(objstore.Governance)
		o.do("backup status", 0, "in the mode governance")
	})
}

func TestCommandsReadTheBucketAsItWasBeforeTheThief(t *testing.T) {
	atLockedBucket(t, true, uploader.Options{Lock: objstore.Retention{For: time.Hour, Mode: objstore.Compliance}}, func(o operator) {
		o.Connect(0, "db1").Write(0, []byte("data"))
		o.do("backup wait vol0", 0, "")
		o.settle()
		o.do("backup status", 0, "locked until")
		if out := o.do("backup list", 0, "vol0"); strings.Contains(out, "--as-of") {
			o.T.Errorf("a hint without a thief:\n%s", out)
		}
		thief := o.bucket.Locking(archivetest.OtherKeys)
		chunks := "volumes/" + o.Vol(0).UUID().String() + "/chunks"
		o.Must(nil, thief.List(o.T.Context(), chunks, "", func(x objstore.Object) error {
			return thief.Put(o.T.Context(), chunks+"/"+x.Name, []byte("pay"), false)
		}))
		out := o.do("backup verify vol0", term.ExitUnhealthy, "--as-of")
		asOf := " " + regexp.MustCompile(`--as-of [^,]+`).FindString(out)
		o.do("backup verify vol0 --read-data"+asOf, 0, "1 base")
		o.do("backup list"+asOf, 0, "1 base")
		o.do("backup drill vol0"+asOf, 0, "was not compared")
		o.do("backup restore back --source vol0"+asOf, 0, "")
		o.want("back", 0, "data")
		o.do("backup list --as-of monday", term.ExitUsage, "want a time")
		o.do("backup list --as-of 2100-01-01T00:00", term.ExitUsage, "in the future")
	})
}

func TestPruneNeedsNoCluster(t *testing.T) {
	url := "file://" + t.TempDir()
	store, err := objstore.Open(url)
	if err != nil {
		t.Fatal(err)
	}
	o := operator{Cluster: &servertest.Cluster{T: t}}
	for i, d := range []archive.Description{{Name: "db"}, {Name: "old", Removed: time.Now()}, {Name: "twin", SameAs: &archive.SameAs{}}} {
		d.Size = 1 << 20
		d.Unwritten = d.SameAs == nil
		o.Must((&archive.Archive{Store: store, Volume: record.VolumeID{byte(i + 1)}}).Describe(t.Context(), func(*archive.Description) *archive.Description { return &d }))
	}
	prune := "backup prune --archive " + url
	o.do(prune, term.ExitUsage, "--keep")
	o.do(prune+" --keep 1s", term.ExitUsage, "at least 1m")
	o.do(prune+" --keep 30d none", term.ExitRefused, "none")
	o.do(prune+" --keep 30d --dry-run", 0, "never expire")
	o.do(prune+" --keep 30d --json", 0, `"done": true`)
	o.do(prune+" --remove db --yes", term.ExitRefused, "does not say that volume db was removed")
	o.do(prune+" --remove twin --yes", term.ExitRefused, "does not say that volume twin was removed")
	silent := &archive.Description{Name: "silent", Size: 1 << 20, Written: time.Now().Add(-time.Hour)}
	o.Must((&archive.Archive{Store: store, Volume: record.VolumeID{9}}).Describe(t.Context(), func(*archive.Description) *archive.Description { return silent }))
	o.do(prune+" --remove silent --yes", term.ExitRefused, "add --accept-loss")
	o.do(prune+" --remove silent --yes --accept-loss", 0, "deleted the backups of silent")
	o.do(prune+" --remove old", term.ExitUsage, "add --yes")
	o.do(prune+" --remove old --yes", 0, "deleted the backups of old")
	o.do(prune+" --keep 30d old", term.ExitRefused, "old")
	o.Must(nil, store.Put(t.Context(), "descriptions/"+record.VolumeID{1}.String(), []byte("pay"), false))
	o.do(prune+" --keep 30d", term.ExitUnhealthy, "damaged")
}

// afterAudits runs f once an archive with a base and a later log segment has been audited, and shows no finding.
func afterAudits(t *testing.T, f func(o operator, thief *archive.Archive)) {
	atLockedBucket(t, true, uploader.Options{Audit: 5 * time.Minute}, func(o operator) {
		for _, word := range []string{"base", "records"} {
			o.put("vol0", 0, word)
			o.do("backup wait vol0", 0, "")
		}
		time.Sleep(22 * time.Minute) // virtual time, after which the servers' own base explains no other
		o.do("status", 0, "")
		f(o, &archive.Archive{Store: o.bucket.Locking(archivetest.OtherKeys), Volume: o.Vol(0).UUID()})
	})
}

func TestStatusSaysThatALogSegmentWasReplaced(t *testing.T) {
	afterAudits(t, func(o operator, thief *archive.Archive) {
		records := "volumes/" + thief.Volume.String() + "/records"
		o.Must(nil, thief.Store.List(o.T.Context(), records, "", func(x objstore.Object) error {
			return thief.Store.Put(o.T.Context(), records+"/"+x.Name, make([]byte, x.Bytes), false)
		}))
		time.Sleep(8 * time.Minute) // virtual time, for an audit and a new base
		o.do("status", term.ExitUnhealthy, "a log segment was replaced")
		o.do("backup status", term.ExitUnhealthy, "a log segment was replaced")
		o.do("backup restore back --source vol0", 0, "")
		o.want("back", 0, "records")
	})
}

func TestStatusSaysThatNoServerHasMadeABase(t *testing.T) {
	for _, later := range []int64{0, 1} { // the forgery replaces the base, or gets a new name
		afterAudits(t, func(o operator, thief *archive.Archive) {
			bases, err := thief.Bases(o.T.Context())
			o.Must(nil, err)
			empty := &archive.Base{BaseName: bases[0], Version: 1, Name: "vol0", Size: 1 << 20}
			empty.Time += later
			o.Must(nil, thief.PutBase(o.T.Context(), empty))
			time.Sleep(6 * time.Minute) // virtual time, for an audit
			o.do("status", term.ExitUnhealthy, "no server has made the base")
		})
	}
}

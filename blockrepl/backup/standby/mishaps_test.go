package standby_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A mishap changes a volume without a record: rot, an accepted image, or servers that are put back in time.

// dataDir returns the file system and the data directory of server i.
func (s *site) dataDir(i int) (vfs.FS, string) {
	o := s.Options(i)
	return o.Files.(datadirtest.Files).FS, o.DataDir
}

func (s *site) awaitHealthy(name string) {
	s.w.t.Helper()
	s.startAll()
	s.w.await("a healthy "+name+" in "+s.name, func() bool { return s.status(name).State == client.StateHealthy })
}

func (s *site) masterOf(name string) int { return int(s.volume(name).State().Epoch.Server[0] - 'a') }

// saveMachines restarts the servers, and returns a function that puts them back to their state in between.
func (s *site) saveMachines() (putBack func()) {
	s.killAll()
	var saved []vfs.FS
	for i := range s.Servers {
		fs, dir := s.dataDir(i)
		saved = append(saved, vfs.NewMem())
		s.must(vfs.Clone(fs, saved[i], dir, dir))
	}
	s.startAll()
	return func() {
		s.killAll()
		for i := range s.Servers {
			fs, dir := s.dataDir(i)
			s.must(nil, fs.RemoveAll(dir))
			s.must(vfs.Clone(saved[i], fs, dir, dir))
		}
		s.startAll()
	}
}

// scribble writes into an image behind the back of server i.
func (s *site) scribble(i int, path string, p []byte, off int64) {
	fs, _ := s.dataDir(i)
	f, err := fs.OpenReadWrite(path, "test")
	s.must(f, err)
	defer f.Close()
	s.must(f.WriteAt(p, off))
}

// acceptImage stamps every slot of the master's image while the servers are stopped, and keeps that image as the manual
// says. It returns the new content.
func (s *site) acceptImage(name string, stamp uint16) (content stamps) {
	s.awaitHealthy(name)
	ctx, v, master := s.w.t.Context(), s.volume(name), s.masterOf(name)
	path, size := v.Image.Path(), v.State().Size
	for n := range s.Servers {
		s.Stop((master+n)%len(s.Servers), false)
	}
	for slot := range int(size / slotApart) {
		s.scribble(master, path, stamped(stamp), int64(slot)*slotApart)
		content = content.with(slot, stamp)
	}
	s.Start(master)
	s.w.await("the promotion", func() bool {
		_, err := s.operator().Promote(ctx, name, client.PromoteRequest{OldMasterDead: true, AcceptLoss: true})
		return err == nil
	})
	s.startAll()
	s.w.await("all copies with the accepted image", func() bool {
		time.Sleep(5 * time.Second)
		// The command is refused unless the other servers have formed a side of their own.
		_, _ = s.Operator(master).Resolve(ctx, name, client.ResolveRequest{Keep: s.Addrs[master].ID.String(), AcceptLoss: true})
		st := servertest.StatusOf(s.Servers[master].Volume(name))
		return st.State == client.StateHealthy || len(st.InSync) == len(s.Servers) && strings.Contains(st.Reason, "is lost")
	})
	return content
}

// rot damages a slot on the slave that makes the bases, and returns that server. With unnoticed, the server loses its
// checksums too.
func (s *site) rot(name string, slot int, unnoticed bool) (sender int) {
	s.awaitHealthy(name)
	if s.masterOf(name) == 0 {
		sender = 1
	}
	path := s.Servers[sender].Volume(name).Image.Path()
	s.Stop(sender, false)
	if fs, dir := s.dataDir(sender); unnoticed {
		s.must(nil, fs.RemoveAll(filepath.Join(dir, "sums")))
	}
	s.scribble(sender, path, []byte("rot"), int64(slot)*slotApart+slotBytes-100) // a start samples only a slot's first block
	s.awaitHealthy(name)
	return sender
}

func (s *site) scrub(name string) {
	s.must(s.Operator(s.masterOf(name)).Verify(s.w.t.Context(), name, client.VerifyRequest{Repair: true}))
}

func (s *site) setBackup(name string, on bool) {
	s.must(s.operator().Set(s.w.t.Context(), name, client.SetRequest{Backup: &on}))
}

// awaitSameRecord waits until the standby rests at the source's last record. Equal numbers are not enough.
func (s *site) awaitSameRecord(source *site, name string) {
	s.w.t.Helper()
	s.w.await("the standby of "+name+" at its source's last record", func() bool {
		v := s.leader(name)
		return v != nil && v.Standby().IsStandby() && !v.Standby().Moves() && v.LastLoss() < v.Standby().Seq && !v.Standby().Has.Void &&
			v.Standby().Has.Pos() == source.volume(name).Journal().Last()
	})
}

// awaitComparedAfter waits until the standby is proven equal to its source at a record number or later.
func (s *site) awaitComparedAfter(name string, number record.Seq) {
	s.w.t.Helper()
	s.w.await("a proof of the standby", func() bool {
		p := s.status(name).Standby.Proof
		return p != nil && p.Number >= uint64(number) && !p.Differs()
	})
}

// withStandby runs f on a volume that has a standby. Bases are so rare that no scheduled one mends anything.
func withStandby(t *testing.T, servers int, f func(a, b *site)) {
	w := &world{tune: func(_ *site, o *server.Options) { o.Archive.Bases = 24 * time.Hour }}
	w.begin(t, 1, servers, func(w *world) {
		w.a.create(disk, 8*slotApart)
		w.a.put(disk, 1, 0, 1, 2)
		w.a.awaitArchived(disk)
		w.b.follow(client.FollowRequest{})
		w.b.awaitFollowed(w.a, disk)
		f(w.a, w.b)
	})
}

// wantEverywhere checks a restore as soon as `backup wait` would end, and then the standby.
func wantEverywhere(source, standby *site, want stamps) {
	source.w.t.Helper()
	source.want(disk, "", want)
	source.awaitArchived(disk)
	source.wantRestored(disk, "", want)
	standby.awaitSameRecord(source, disk)
	standby.want(disk, "", want)
	if found := slices.Concat(source.differences(disk), standby.differences(disk)); len(found) > 0 {
		source.w.t.Errorf("only a proof has noticed the mishap: %v", found)
	}
}

func TestAcceptedImageReachesCopiesArchiveAndStandby(t *testing.T) {
	withStandby(t, 3, func(a, b *site) {
		for stamp := uint16(2); stamp <= 3; stamp++ { // the second image once reached no other copy
			want := a.acceptImage(disk, stamp).with(4, 9)
			for _, srv := range a.Servers {
				got := make([]byte, slotBytes)
				if err := srv.Volume(disk).Image.ReadAt(got, 0); err != nil || !slices.Equal(got, stamped(stamp)) {
					a.w.t.Fatalf("server %s lacks image %d, or %v", srv.ID(), stamp, err)
				}
			}
			a.put(disk, 9, 4)
			wantEverywhere(a, b, want)
		}
	})
}

// A snapshot shares its unchanged blocks with the image. It may be lost with a changed image, but never altered.
func TestAcceptedImageAltersNoSnapshot(t *testing.T) {
	for _, servers := range []int{1, 3} {
		t.Run(fmt.Sprint(servers, " servers"), func(t *testing.T) {
			w := &world{tune: func(_ *site, o *server.Options) { o.Archive.Keep = retention.Keep{Age: 4 * time.Minute} }}
			w.begin(t, 1, servers, func(w *world) {
				a := w.a
				a.create(disk, 8*slotApart)
				a.put(disk, 1, 0, 1)
				a.awaitArchived(disk)
				a.put(disk, 2, 1)
				a.snapshot(disk, client.SnapshotRequest{Name: "s"})
				a.put(disk, 3, 0)
				a.awaitArchived(disk)
				w.await("the snapshot in the archived description", func() bool {
					e, err := w.findInArchive(disk)
					return err == nil && len(e.Snapshots) > 0
				})
				a.acceptImage(disk, 7)
				time.Sleep(6 * time.Minute) // the snapshot is due for a base of its own
				a.wantRestored(disk, "s", row(1, 2))
				if _, there := a.snapshots(disk)["s"]; there {
					a.want(disk, "s", row(1, 2))
				} else if reason := a.status(disk).Reason; !strings.Contains(reason, "is lost") {
					t.Errorf("the snapshot is gone, and the status says %q", reason)
				}
			})
		})
	}
}

// The master is put back in time, which only its slave can tell. The sample at the master's start misses a changed block.
func TestAcceptedLossAltersNoSnapshot(t *testing.T) {
	w := &world{}
	w.begin(t, 1, 2, func(w *world) {
		a, ctx := w.a, w.t.Context()
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0, 1)
		a.snapshot(disk, client.SnapshotRequest{Name: "s"})
		a.awaitArchived(disk)
		time.Sleep(time.Minute) // a checkpoint passes the writes, so that no redo repeats them
		master, path := a.masterOf(disk), a.volume(disk).Image.Path()
		a.killAll()
		saved := vfs.NewMem()
		fs, dir := a.dataDir(master)
		a.must(vfs.Clone(fs, saved, dir, dir))
		a.awaitHealthy(disk)
		a.put(disk, 2, 2)
		a.killAll()
		fs, dir = a.dataDir(master)
		a.must(nil, fs.RemoveAll(dir))
		a.must(vfs.Clone(saved, fs, dir, dir))
		a.scribble(master, path, []byte("new"), slotBytes-3)
		a.startAll()
		w.await("the distrust", func() bool {
			v := a.Servers[master].Volume(disk)
			return v != nil && servertest.StatusOf(v).State == client.StateDiverged
		})
		a.must(a.Operator(master).Promote(ctx, disk, client.PromoteRequest{OldMasterDead: true, AcceptLoss: true}))

		wantUnaltered := func() {
			old, err := a.volume(disk).PointInTime().LookBack(ctx, "s")
			a.must(old, err)
			defer old.Close()
			got := make([]byte, slotBytes)
			if err := old.ReadAt(ctx, got, 0); err == nil && !slices.Equal(got, stamped(1)) {
				w.t.Fatal("the snapshot gives the changed block")
			}
			if err := old.ReadAt(ctx, got, slotApart); err != nil || !slices.Equal(got, stamped(1)) {
				w.t.Fatalf("the snapshot has lost an intact block: %v", err)
			}
		}
		wantUnaltered()
		w.await("the slave's resync", func() bool { return len(a.status(disk).InSync) == 2 })
		a.must(a.Operator(master).Verify(ctx, disk, client.VerifyRequest{Accept: a.Addrs[master].ID.String()}))
		a.must(nil, a.volume(disk).Image.ReadAt(make([]byte, slotBytes), 0))
		wantUnaltered()
		a.awaitArchived(disk)
		a.wantRestored(disk, "s", row(1, 1))
	})
}

// A machine that was put back with its memory remembers an earlier end of the archive.
func TestBackupWaitReadsWhereTheArchiveEnds(t *testing.T) {
	w := &world{tune: func(_ *site, o *server.Options) { o.Archive.Audit, o.Archive.Bases = time.Hour, time.Hour }}
	w.begin(t, 1, 1, func(w *world) {
		a, ctx := w.a, w.t.Context()
		a.create(disk, 8*slotApart)
		a.put(disk, 1, 0)
		vouches := func() bool {
			current, err := a.operator().CheckedBackup(ctx, disk, time.Now())
			return err == nil && current.Archive.HasAll(current.Number)
		}
		time.Sleep(time.Minute)
		w.await("the backup", vouches)
		v := a.volume(disk)
		forgotten := record.NewZero(0, slotBytes)
		forgotten.Volume, forgotten.Origin = v.UUID(), a.Servers[0].ID()
		forgotten.Seal(v.State().Epoch, v.Journal().Last(), time.Now().UnixNano())
		stored := archive.Archive{Store: w.bucket.At(0), Volume: v.UUID()}
		a.must(stored.PutRecords(ctx, v.Journal().Last(), []*record.Record{forgotten}))
		if vouches() {
			t.Error("the server vouches for an archive that ends with a forgotten write")
		}
		a.killAll()
		a.startAll()
		w.await("the backup after the restart", vouches)
		a.wantRestored(disk, "", row(1))
	})
}

func TestStandbyWithAnAcceptedImageCopiesItsSourceAgain(t *testing.T) {
	withStandby(t, 1, func(a, b *site) {
		b.acceptImage(disk, 7)
		wantEverywhere(a, b, a.content(disk, ""))
	})
}

func TestArchiveAndStandbyFollowServersThatWerePutBack(t *testing.T) {
	for _, writes := range []int{1, 40} { // fewer than the abandoned history has, and more
		t.Run(fmt.Sprint(writes, " writes"), func(t *testing.T) {
			withStandby(t, 1, func(a, b *site) {
				want := a.content(disk, "").with(5, 3)
				putBack := a.saveMachines()
				a.put(disk, 2, slices.Repeat([]int{1, 4}, 10)...)
				a.snapshot(disk, client.SnapshotRequest{Name: "s"})
				b.awaitFollowed(a, disk)
				putBack()
				a.put(disk, 3, slices.Repeat([]int{5}, writes)...)
				a.snapshot(disk, client.SnapshotRequest{Name: "s"})
				time.Sleep(4 * time.Minute) // the description has the new snapshot, and the manifest still follows the other branch
				if got, _, err := a.restore(disk, "s"); err == nil && got != want {
					a.w.t.Errorf("the snapshot is restored as %v, want %v", got, want)
				}
				if got, _, err := b.restore(a.volume(disk).UUID().String(), ""); err == nil && got != want {
					a.w.t.Errorf("another site restores the forgotten branch, %v", got)
				}
				wantEverywhere(a, b, want)
				a.w.await("the new snapshot", func() bool { return b.snapshots(disk)["s"].Time.Equal(a.snapshots(disk)["s"].Time) })
				b.want(disk, "s", want)
			})
		})
	}
}

// The first site returns from older machines, and passes the number at which its standby was activated.
func TestWayBackOfASiteThatWasPutBack(t *testing.T) {
	withStandby(t, 1, func(a, b *site) {
		putBack := a.saveMachines()
		a.put(disk, 2, 1, 4)
		b.awaitFollowed(a, disk)
		a.faults(storeGone)
		putBack()
		a.put(disk, 3, 5, 5, 6, 6, 6, 6)
		b.activate(client.ActivateRequest{All: true})
		b.awaitArchived(disk)
		a.faults(archivetest.Faults{})
		a.awaitState(disk, client.StandbySuperseded)
		a.follow(client.FollowRequest{})
		a.awaitSameRecord(b, disk)
		a.want(disk, "", b.content(disk, ""))
	})
}

func TestRepairedBlockLeavesArchiveAndStandby(t *testing.T) {
	for name, repair := range map[string]func(a *site, sender int){
		"vote": func(a *site, _ int) { a.scrub(disk) },
		"resync": func(a *site, sender int) {
			path := a.Servers[sender].Volume(disk).Image.Path()
			a.Stop(sender, false)
			a.scribble(sender, path, stamped(0), 0)
			a.awaitHealthy(disk)
			time.Sleep(5 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, 3, func(w *world) {
				a := w.a
				a.create(disk, 8*slotApart)
				a.setBackup(disk, false)
				a.put(disk, 1, 0, 1, 2)
				sender := a.rot(disk, 1, true)
				a.setBackup(disk, true)
				a.awaitArchived(disk)
				w.b.follow(client.FollowRequest{})
				w.b.awaitFollowed(a, disk)
				w.b.faults(storeGone) // so that no comparison precedes the activation
				w.await("the base at the master", func() bool { return a.volume(disk).Archived().Has(1) })
				a.faults(storeGone) // so that the snapshot precedes the next base
				repair(a, sender)
				if a.volume(disk).Archived().Has(1) {
					w.t.Error("the master vouches for the base from before the repair")
				}
				a.snapshot(disk, client.SnapshotRequest{Name: "s"})
				a.put(disk, 1, 0)
				time.Sleep(5 * time.Second) // every copy declares the break
				for _, s := range a.Servers {
					if st := s.Volume(disk).Archived(); st != nil && st.Has(1) {
						w.t.Errorf("server %s vouches for the base from before the repair", s.ID())
					}
				}
				a.faults(archivetest.Faults{})
				a.awaitArchived(disk)
				a.wantRestored(disk, "", a.content(disk, ""))
				w.await("the snapshot in the archive", func() bool { return a.Servers[sender].Volume(disk).Archived().HasAll(1) })
				a.wantRestored(disk, "s", a.content(disk, ""))
				w.b.faults(archivetest.Faults{})
				w.b.activate(client.ActivateRequest{All: true})
				w.b.want(disk, "", a.content(disk, ""))
				if bases := a.Servers[sender].Volume(disk).Archived().Bases; bases != 2 {
					w.t.Errorf("the archive has %d bases, so a proof had to mend the second", bases)
				}
			})
		})
	}
}

// A snapshot that was fetched by comparing contents does not know of a write that was undone before the fetch.
func TestBaseOfAFetchedSnapshotHasNoLaterData(t *testing.T) {
	inWorld(t, 1, 2, func(w *world) {
		a := w.a
		want := a.archiveFetchedSnapshot()
		a.wantRestored(disk, "s", want)
		time.Sleep(time.Minute)
		if found := a.differences(disk); len(found) > 0 {
			w.t.Errorf("only a proof has noticed the later data: %v", found)
		}
	})
}

// archiveFetchedSnapshot returns the content of the snapshot s, whose base the archive gets after the volume's.
func (s *site) archiveFetchedSnapshot() stamps {
	ctx := s.w.t.Context()
	s.must(s.operator().Create(ctx, disk, client.CreateRequest{SizeBytes: 8 * slotApart, OnDegraded: "continue"}))
	s.must(s.api().SetUnchecked(ctx, disk, client.SetRequest{KeepBytes: 1 << 16, Backup: new(false)}))
	s.put(disk, 1, 0, 1, 2, 3, 4, 5)
	s.snapshot(disk, client.SnapshotRequest{Name: "s", Hold: true})
	want, master := s.content(disk, ""), s.masterOf(disk)
	time.Sleep(time.Second)
	s.Stop(1-master, false)
	s.put(disk, 2, slices.Repeat([]int{0}, 1000)...) // more than the journal keeps
	time.Sleep(time.Minute)
	store := s.volume(disk).SnapshotStore
	had := store.Inventory().Have
	store.Drop("the test loses the old contents")
	s.must(store.Adopt(had, nil, store.Inventory().Edits))
	s.put(disk, 3, 7)
	s.setBackup(disk, true)
	s.awaitArchived(disk)
	s.put(disk, 0, 7)
	s.setBackup(disk, false)
	s.awaitHealthy(disk)
	s.setBackup(disk, true)
	s.w.await("the snapshot in the archive", func() bool { return s.volume(disk).Archived().HasAll(1) })
	return want
}

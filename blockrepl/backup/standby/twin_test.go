package standby_test

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// withCopy runs f on a site and a stopped copy of its machines, which will boot into a newer epoch. All sleeps are in
// virtual time.
func withCopy(t *testing.T, f func(w *world, a, twin *site)) {
	withTunedCopy(t, func(*site, *server.Options) {}, f)
}

func withTunedCopy(t *testing.T, tune func(*site, *server.Options), f func(w *world, a, twin *site)) {
	for servers := 1; servers <= 2; servers++ {
		t.Run(fmt.Sprint(servers, " servers"), func(t *testing.T) {
			seed := uint64(servers) // only one of the stores keeps versions
			dir := t.TempDir()
			w := &world{tune: func(s *site, o *server.Options) {
				rareAudits(s, o)
				o.DataDir = dir
				tune(s, o)
			}}
			w.begin(t, seed, servers, func(w *world) {
				a := w.a
				w.b.killAll()
				twin := w.newSite(a.name, 1, servers, seed)
				twin.killAll()
				a.create(disk, 8*slotApart)
				a.put(disk, 1, 0)
				time.Sleep(time.Minute)
				w.await("the backup", a.vouches)
				time.Sleep(1234 * time.Millisecond) // between the servers' timers
				for i := range a.Servers {
					from, _ := a.dataDir(i)
					to, _ := twin.dataDir(i)
					a.must(nil, to.RemoveAll(dir))
					a.must(vfs.Clone(from, to, dir, dir))
				}
				f(w, a, twin)
			})
		})
	}
}

// wantTwinReport checks that each server names the other side, in its status and as the obstacle of `backup wait`.
func (s *site) wantTwinReport() {
	s.w.t.Helper()
	const report = "another running server has this server's identity"
	for i := range s.Servers {
		st, err := s.Operator(i).Status(s.w.t.Context())
		s.must(st, err)
		if a := st.Volume(disk).Archive; !a.Twin || !a.Late || !strings.Contains(a.Failure, report) {
			s.w.t.Errorf("site %d, server %d: the status has %+v", s.index, i, a)
		}
		got, err := s.Operator(i).CheckedBackup(s.w.t.Context(), disk, time.Now())
		if err == nil && got.Verdict.Complete || !strings.Contains(fmt.Sprint(got.Verdict, err), report) {
			s.w.t.Errorf("site %d, server %d: the wait gets %+v, %v", s.index, i, got.Verdict, err)
		}
	}
}

func TestBothTwinsAndTheirStandbySaySo(t *testing.T) {
	withCopy(t, func(w *world, a, twin *site) {
		b := w.b
		want := func(when string, reported bool) {
			w.t.Helper()
			const report = "two running servers of the source"
			if st := b.status(disk); st.Standby.Late != reported || strings.Contains(st.Reason, report) != reported {
				w.t.Fatalf("%s: the standby says %q, %+v", when, st.Reason, st.Standby)
			}
			if got := b.activate(client.ActivateRequest{Volumes: []string{disk}, DryRun: true})[0]; strings.Contains(got.Warning(), report) != reported {
				w.t.Fatalf("%s: an activation says %+v", when, got)
			}
		}
		b.startAll()
		b.follow(client.FollowRequest{})
		b.awaitSameRecord(a, disk)
		want("before the copy starts", false)
		twin.startAll()
		twin.put(disk, 3, 1)
		time.Sleep(30 * time.Second)
		a.put(disk, 2, 1)
		time.Sleep(4 * time.Minute)
		for range 3 {
			time.Sleep(40 * time.Second)
			a.wantTwinReport()
			twin.wantTwinReport()
			want("beside the copy", true)
		}
		twin.killAll()
		w.await("the mended backup", a.vouches)
		b.awaitSameRecord(a, disk)
		b.want(disk, "", row(1, 2))
		time.Sleep(time.Minute)
		want("after the copy has stopped", false)
	})
}

func TestBootedCopyAbandonsNothingOfARunningOriginal(t *testing.T) {
	withCopy(t, func(w *world, a, twin *site) {
		a.put(disk, 2, 1)
		time.Sleep(time.Minute)
		stored := archive.Archive{Store: w.bucket.At(0), Volume: a.volume(disk).UUID()}
		twin.startAll()
		twin.put(disk, 3, 2)
		time.Sleep(15 * time.Second)
		twin.killAll() // a restart must not end the doubt
		twin.startAll()
		for minute := range 13 {
			time.Sleep(time.Minute)
			h, err := stored.Manifest(w.t.Context())
			a.must(h, err)
			if len(h.Abandonments) > 0 || twin.vouches() {
				w.t.Fatalf("minute %d: the copy vouches, or has abandoned %v", minute, h.Abandonments)
			}
		}
		a.wantTwinReport()
		twin.wantTwinReport()
		a.put(disk, 4, 2)
		time.Sleep(time.Minute)
		a.wantRestored(disk, "", row(1, 2, 4))
	})
}

func TestBootedCopySoonReplacesAStoppedOriginal(t *testing.T) {
	withCopy(t, func(w *world, a, twin *site) {
		a.put(disk, 2, 1)
		time.Sleep(time.Minute)
		stored := archive.Archive{Store: w.bucket.At(0), Volume: a.volume(disk).UUID()}
		a.killAll()
		twin.startAll()
		twin.put(disk, 3, 1)
		began := time.Now()
		w.await("the abandonment", func() bool {
			h, err := stored.Manifest(w.t.Context())
			return err == nil && len(h.Abandonments) > 0
		})
		if took := time.Since(began); took < archive.ListenFor-archive.HeartbeatGap || took > 90*time.Second {
			w.t.Errorf("the abandonment took %v", took)
		}
		w.await("the backup", twin.vouches)
		r := twin.wantRestored(disk, "", row(1, 3))
		hint := regexp.MustCompile(`two histories.* --source (\S+) --at (\d+/\w+)`).FindStringSubmatch(fmt.Sprint(r.Remarks))
		if hint == nil {
			w.t.Fatalf("the restore omits the original's writes with the remarks %q", r.Remarks)
		}
		twin.wantRestored(hint[1], hint[2], row(1, 2))
		_, err := twin.operator().PlanRestore(w.t.Context(), "back"+client.PartialSuffix, client.FromArchiveRequest{Volume: hint[1], To: hint[2], WithSnapshots: true})
		if !strings.Contains(fmt.Sprint(err), "only one history") {
			w.t.Errorf("with snapshots: got %v, want a refusal", err)
		}
	})
}

// The copy lacks no record and has no boot id, so it cannot tell its boot from a restart, and continues the archive.
func TestOriginalTakesTheArchiveBackFromABootedCopy(t *testing.T) {
	withCopy(t, func(w *world, a, twin *site) {
		twin.startAll()
		twin.put(disk, 3, 1)
		time.Sleep(30 * time.Second)
		for _, stamp := range []uint16{2, 4} { // before the copy is noticed, and after
			if a.vouches() {
				w.t.Error("the original vouches for the copy's backup")
			}
			if got, _, err := a.restore(disk, ""); !archivedStateHint.MatchString(fmt.Sprint(err)) {
				w.t.Errorf("got %v, %v; want a refusal", got, err)
			}
			a.put(disk, stamp, 1)
			time.Sleep(5 * time.Minute)
		}
		twin.killAll()
		w.await("the mended backup", a.vouches)
		a.wantRestored(disk, "", row(1, 4))
	})
}

func TestTwinOfAnotherBootLeavesTheArchiveToItsOriginal(t *testing.T) {
	for _, ahead := range []time.Duration{0, 13 * time.Hour} {
		reboots := map[*site]int{}
		withTunedCopy(t, func(s *site, o *server.Options) {
			o.Boot = fmt.Sprint(s.index, "-", reboots[s])
			o.Wall = func() time.Time { return time.Now().Add(time.Duration(s.index) * ahead) }
		}, func(w *world, a, twin *site) {
			stored := archive.Archive{Store: w.bucket.At(0), Volume: a.volume(disk).UUID()}
			want := func(s *site, failure string) {
				w.t.Helper()
				if got := s.status(disk).Archive; !strings.Contains(got.Failure, failure) || s.vouches() {
					w.t.Fatalf("site %d vouches, or does not say %q: %+v", s.index, failure, got)
				}
			}
			continues := func(stamp uint16, least, most time.Duration) {
				w.t.Helper()
				a.killAll()
				began := time.Now()
				a.startAll()
				a.put(disk, stamp, 1)
				w.await("the original's backup", a.vouches)
				if took := time.Since(began); took < least || took > most {
					w.t.Errorf("write %d was backed up after %v", stamp, took)
				}
				a.wantRestored(disk, "", row(1, stamp))
			}
			twin.startAll()
			twin.put(disk, 3, 1)
			twin.create("other", 8*slotApart)
			other := archive.Archive{Store: stored.Store, Volume: twin.volume("other").UUID()}
			time.Sleep(15 * time.Second)
			if twin.status(disk).Archive.Twin { // the original's next heartbeat has already come
				want(twin, "this server makes no backups")
			} else {
				want(twin, "this machine has booted")
			}
			twin.killAll() // a restart must not end the doubt
			twin.startAll()
			time.Sleep(7 * time.Minute)
			want(twin, "this server makes no backups")
			if _, err := other.Description(w.t.Context()); !errors.Is(err, objstore.ErrMissing) {
				w.t.Errorf("the copy has stored a description, or %v", err)
			}
			twin.wantTwinReport()
			if !a.vouches() || a.status(disk).Archive.Twin {
				w.t.Error("the copy disturbs the original")
			}
			a.wantRestored(disk, "", row(1))
			continues(2, 0, time.Minute)
			reboots[a]++
			continues(4, archive.ListenFor, 2*time.Minute)
			want(twin, "this server makes no backups")
		})
	}
}

func TestTwinOfAnotherBootReplacesAStoppedOriginal(t *testing.T) {
	for _, beside := range []time.Duration{0, 2 * time.Minute} {
		withTunedCopy(t, func(s *site, o *server.Options) { o.Boot = fmt.Sprint(s.index) }, func(w *world, a, twin *site) {
			a.put(disk, 2, 1)
			time.Sleep(time.Minute)
			twin.startAll()
			time.Sleep(beside)
			a.killAll()
			twin.put(disk, 3, 1)
			stored := archive.Archive{Store: w.bucket.At(0), Volume: twin.volume(disk).UUID()}
			early := 55*time.Second + 3*beside/2 // an original that was heard may have stored its last heartbeat a minute ago
			time.Sleep(early)
			if h, err := stored.Manifest(w.t.Context()); err != nil || len(h.Abandonments) > 0 {
				w.t.Fatalf("after %v beside the original, the copy has not waited for %v, or %v", beside, early, err)
			}
			time.Sleep(95*time.Second + 2*beside - early)
			h, err := stored.Manifest(w.t.Context())
			twin.must(h, err)
			if st := twin.status(disk).Archive; st.Twin || len(h.Abandonments) == 0 {
				w.t.Errorf("after %v beside the original, the copy still waits: %+v", beside, st)
			}
			w.await("the backup", twin.vouches)
			twin.wantRestored(disk, "", row(1, 3))
		})
	}
}

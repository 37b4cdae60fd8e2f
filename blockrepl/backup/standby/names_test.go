package standby_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// followedPair is like followed, and adds the volume web, whose slot 0 holds stamp 2.
func followedPair(t *testing.T, n int, f func(w *world, a, b *site)) {
	followed(t, n, func(w *world, a, b *site) {
		a.create("web", 1<<20)
		a.put("web", 2, 0)
		b.awaitFollowed(a, "web")
		f(w, a, b)
	})
}

// exchange gives two volumes each other's names, and waits until the archive has that.
func (s *site) exchange(one, other string) {
	s.w.t.Helper()
	for _, step := range [][2]string{{one, "tmp"}, {other, one}, {"tmp", other}} {
		s.must(s.operator().Rename(s.w.t.Context(), step[0], client.RenameRequest{To: step[1]}))
	}
	for _, name := range []string{one, other} {
		stored := &archive.Archive{Store: s.w.bucket.At(s.index), Volume: s.volume(name).UUID()}
		s.w.await("the new name in the archive", func() bool {
			e, err := inventory.ReadEntry(s.w.t.Context(), stored)
			return err == nil && e.Name == name
		})
	}
}

func (s *site) missingStandbys() []client.MissingStandby {
	s.w.t.Helper()
	st, err := s.operator().ClusterStatus(s.w.t.Context(), "")
	s.must(st, err)
	return st.MissingStandbys
}

// activateAll fails the test unless exactly the named volumes fail, for want of a standby under their name.
func (s *site) activateAll(q client.ActivateRequest, lacking ...string) {
	s.w.t.Helper()
	q.All = true
	all := s.activate(q)
	var failed []string
	for _, v := range all {
		if v.Failure != "" {
			failed = append(failed, v.Volume)
		}
		if v.Failure != "" && v.Outcome != client.OutcomeIncomplete {
			s.w.t.Fatalf("activation: %+v", v)
		}
	}
	if !slices.Equal(failed, lacking) {
		s.w.t.Fatalf("activation: %+v, want failures of %v", all, lacking)
	}
}

// refuseCreations lets the servers that run refuse every new volume.
func (s *site) refuseCreations() {
	for _, srv := range s.running() {
		srv.Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			if call.Path == "/peer/lifecycle-check" {
				return fmt.Errorf("%w: no space", replica.ErrRefused)
			}
			return serve()
		})
	}
}

// loseAnswer lets the first call whose path ends in step take effect, and reports its outcome as unknown.
func (s *site) loseAnswer(step string) {
	var lost atomic.Bool
	for _, srv := range s.running() {
		srv.Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			err := serve()
			if err == nil && strings.HasSuffix(call.Path, step) && !lost.Swap(true) {
				return fmt.Errorf("%w: the link broke", replica.ErrUnknown)
			}
			return err
		})
	}
}

func TestStandbysFollowAnExchangeOfNames(t *testing.T) {
	followedPair(t, 3, func(w *world, a, b *site) {
		b.faults(storeGone) // so that no standby passes through the name tmp
		a.exchange("db", "web")
		b.faults(archivetest.Faults{})
		time.Sleep(time.Minute)
		b.want("db", "", row(2))
		b.want("web", "", row(1))
		if st := b.status("db"); st.Standby.Late || st.Reason != "" {
			w.t.Errorf("status: %+v, %q", st.Standby, st.Reason)
		}
	})
}

func TestActivationFollowsAnExchangeOfNamesFirst(t *testing.T) {
	for name, faults := range map[string]archivetest.Faults{"listed": {}, "the lists lag": {ListLag: 10 * time.Minute}} {
		t.Run(name, func(t *testing.T) {
			followedPair(t, 1, func(w *world, a, b *site) {
				time.Sleep(11 * time.Minute)
				b.faults(storeGone)
				a.exchange("db", "web")
				a.killAll()
				b.faults(faults)
				if got := b.activate(client.ActivateRequest{Volumes: []string{"db"}}); len(got) != 1 || got[0].Failure != "" {
					w.t.Fatalf("activation: %+v", got)
				}
				b.want("db", "", row(2))
				if !b.takesWriters("db") || b.takesWriters("web") {
					w.t.Error("the wrong standby is active")
				}
			})
		})
	}
}

func TestExchangeOfNamesIsFinishedWithoutTheArchive(t *testing.T) {
	followedPair(t, 1, func(w *world, a, b *site) {
		var renames atomic.Int32
		b.Servers[0].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			if strings.HasSuffix(call.Path, "/rename") && renames.Add(1) > 1 {
				return replica.ErrRefused
			}
			return serve()
		})
		b.faults(storeGone)
		a.exchange("db", "web")
		b.faults(archivetest.Faults{})
		w.await("half of the exchange", func() bool { return renames.Load() > 3 })
		if st := b.status("web").Standby; st.WantedName != "db" || !st.Late {
			w.t.Errorf("status: %+v", st)
		}
		b.faults(storeGone)
		b.killAll()
		b.startAll()
		b.activateAll(client.ActivateRequest{})
		b.want("db", "", row(2))
		b.want("web", "", row(1))
	})
}

// The followers have taken writes from after the exchange, and the archive is lost before the acting server reads it.
func TestNamesThatOnlyTheFollowersHaveSeenAreActivated(t *testing.T) {
	followedPair(t, 1, func(w *world, a, b *site) {
		time.Sleep(11 * time.Minute)
		b.faults(storeGone)
		a.exchange("db", "web")
		a.put("db", 3, 0)
		a.awaitArchived("db")
		now := time.Now().Truncate(24 * time.Hour).Unix()
		b.broken.Store(fmt.Sprintf("arrivals/%016x", now)) // only the catalog needs it
		b.faults(archivetest.Faults{})
		w.await("the write under the old name", func() bool { return b.content("web", "") == row(3) || b.content("db", "") == row(3) })
		time.Sleep(30 * time.Second)
		b.faults(storeGone)
		b.activateAll(client.ActivateRequest{})
		b.want("db", "", row(3))
		b.want("web", "", row(1))
	})
}

func TestVolumeWithoutAStandbyIsRememberedAfterTheArchiveIsLost(t *testing.T) {
	followed(t, 3, func(w *world, a, b *site) {
		b.refuseCreations()
		a.create("logs", 1<<20)
		a.put("logs", 2, 0)
		w.await("the missing standby in the status", func() bool { return len(b.missingStandbys()) > 0 })
		b.faults(storeGone)
		b.killAll()
		b.Start(1, 2) // not the server that has found it
		time.Sleep(time.Minute)
		if got := b.missingStandbys(); len(got) != 1 || got[0].Name != "logs" || !strings.Contains(got[0].Reason, "no space") {
			w.t.Errorf("missing standbys: %+v", got)
		}
		b.activateAll(client.ActivateRequest{DryRun: true}, "logs")
		b.activateAll(client.ActivateRequest{}, "logs")
		b.activateAll(client.ActivateRequest{IgnoreArchive: true}, "logs")
		if !b.takesWriters("db") {
			w.t.Error("the other volume is not active")
		}
		b.faults(archivetest.Faults{})
		b.activateAll(client.ActivateRequest{})
		b.want("logs", "", row(2))
		if got := b.missingStandbys(); len(got) > 0 {
			w.t.Errorf("missing standbys: %+v", got)
		}
	})
}

func TestEmptyStoreErasesNoFinding(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		b.refuseCreations()
		a.create("logs", 1<<20)
		w.await("the missing standby in the status", func() bool { return len(b.missingStandbys()) > 0 })
		a.killAll()
		w.bucket.Lose("", func(all []string) []string { return all })
		time.Sleep(time.Minute)
		b.activateAll(client.ActivateRequest{}, "logs")
	})
}

func TestLargeCatalogDelaysNoStandbyThatIsReady(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		b.follow(client.FollowRequest{Patterns: []string{"db", "web"}})
		b.faults(storeGone)
		a.create("web", 1<<20)
		a.put("web", 2, 0)
		a.awaitArchived("web")
		for i := range 600 {
			other := &archive.Archive{Store: w.bucket.At(a.index), Volume: record.VolumeID{1, byte(i), byte(i >> 8)}}
			a.must(other.Describe(w.t.Context(), func(*archive.Description) *archive.Description {
				return &archive.Description{Name: fmt.Sprint("other", i), Size: 1 << 20, Unwritten: true}
			}))
		}
		b.faults(archivetest.Faults{Slow: time.Second})
		began := time.Now()
		b.activateAll(client.ActivateRequest{})
		if took, waited := time.Since(began), time.Unix(0, b.volume("db").Standby().Activated).Sub(began); took < time.Minute || waited > 40*time.Second {
			w.t.Errorf("db was active after %v, and the command took %v", waited, took)
		}
		b.want("web", "", row(2))
	})
}

func TestStandbyUnderAnotherNameIsActivatedOnlyOnDemand(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		asides := map[string]string{}
		for _, name := range []string{"mine", "ours"} {
			b.create(name, 1<<20)
			b.put(name, 7, 0)
			a.create(name, 1<<20)
			a.put(name, 2, 0)
			asides[name] = fmt.Sprintf("%s-%.8s", name, a.volume(name).UUID())
		}
		time.Sleep(time.Minute)
		if st := b.status(asides["mine"]); st.Standby.WantedName != "mine" || !st.Standby.Late || !strings.Contains(st.Reason, "another volume has that name") {
			w.t.Errorf("status: %+v, %q", st.Standby, st.Reason)
		}
		b.faults(storeGone)
		b.activateAll(client.ActivateRequest{}, asides["mine"], asides["ours"])
		if got := b.activate(client.ActivateRequest{Volumes: []string{"mine"}}); got[0].Failure == "" || b.takesWriters(asides["mine"]) {
			w.t.Errorf("activation by the source's name: %+v", got)
		}
		id := b.volume(asides["ours"]).UUID().String()[:8]
		if got := b.activate(client.ActivateRequest{Volumes: []string{id}}); len(got) != 1 || !b.takesWriters(asides["ours"]) {
			w.t.Errorf("activation by the id: %+v", got)
		}
		b.must(b.operator().Rename(w.t.Context(), "mine", client.RenameRequest{To: "other"}))
		b.activateAll(client.ActivateRequest{})
		b.want("mine", "", row(2))
	})
}

func TestOperatorRenamesAStandbyOnlyWhileThePolicyIsStopped(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		ctx := w.t.Context()
		for _, dryRun := range []bool{true, false} {
			if _, err := b.operator().Rename(ctx, "db", client.RenameRequest{To: "test", DryRun: dryRun}); !client.IsRefusal(err) {
				w.t.Errorf("rename of a standby that follows, dry run %t: got %v, want a refusal", dryRun, err)
			}
		}
		b.volume("db")
		time.Sleep(time.Minute)
		b.must(b.operator().Follow(ctx, client.FollowRequest{Stop: true}))
		b.must(b.operator().Rename(ctx, "db", client.RenameRequest{To: "test"}))
		b.activateAll(client.ActivateRequest{})
		b.want("test", "", row(1))
	})
}

// The first site is built again, and restores db under its name. That is another volume than the one that was followed.
func TestStandbyOfAReplacedSourceGivesUpTheName(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		old := b.volume("db")
		a.killAll()
		time.Sleep(time.Minute)
		c := w.newSite("three", 2, 1, 1)
		c.create("db", 8<<20)
		c.must(c.operator().FromArchive(w.t.Context(), "db", client.FromArchiveRequest{Volume: old.Standby().Source.Volume.String()}))
		c.put("db", 2, 1)
		b.awaitFollowed(c, "db")
		time.Sleep(10 * time.Minute)
		if st := b.status(old.Name()).Standby; !st.Spare || st.Late {
			w.t.Errorf("the old standby: %+v", st)
		}
		b.faults(storeGone)
		b.activateAll(client.ActivateRequest{})
		b.want("db", "", row(1, 2))
		if b.takesWriters(old.Name()) {
			w.t.Error("the old standby is active")
		}
	})
}

// The first site is built again, and creates a new db. Nothing says which of the two the clients mean.
func TestNamesakesInTheArchiveAreNotActivated(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		a.killAll()
		c := w.newSite("three", 2, 1, 1)
		c.create("db", 1<<20)
		c.put("db", 2, 0)
		time.Sleep(time.Minute)
		aside := fmt.Sprintf("db-%.8s", c.volume("db").UUID())
		b.activateAll(client.ActivateRequest{}, "db", aside)
		b.faults(storeGone)
		b.activateAll(client.ActivateRequest{}, "db", aside)
	})
}

// Bug: the command took the lost answer for a refusal, and created a second standby.
func TestLostAnswerToAConversionMakesNoSecondStandby(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		a, b := w.a, w.b
		a.create("db", 1<<20)
		a.put("db", 1, 0)
		a.awaitArchived("db")
		b.create("db", 1<<20)
		b.loseAnswer("/convert")
		r, err := b.operator().Follow(w.t.Context(), client.FollowRequest{URL: "memory"})
		if err != nil || r.Volumes[0].Outcome != client.OutcomeUnknown {
			w.t.Errorf("follow: %+v, %v", r, err)
		}
		time.Sleep(time.Minute)
		if got := b.activate(client.ActivateRequest{All: true}); len(got) != 1 || got[0].Failure != "" {
			w.t.Errorf("activation: %+v", got)
		}
	})
}

// Bug: the command said that the volume was not active.
func TestActivationAsksAgainAfterALostAnswer(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		b.loseAnswer("/activate")
		if got := b.activate(client.ActivateRequest{All: true})[0]; got.Failure != "" || got.Already || !b.takesWriters("db") {
			w.t.Errorf("activation: %+v", got)
		}
	})
}

func TestActivationStaysUnknownWhileTheMasterIsGone(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		var calls atomic.Int32
		b.Servers[0].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			switch {
			case !strings.HasSuffix(call.Path, "/activate"):
				return serve()
			case calls.Add(1) == 1:
				return replica.ErrUnknown
			}
			return replica.ErrRefused
		})
		if got := b.activate(client.ActivateRequest{All: true})[0]; got.Failure == "" || got.Outcome != client.OutcomeUnknown {
			w.t.Errorf("activation: %+v", got)
		}
	})
}

// Bug: without its description the successor looked like a new volume, and got the standby db-ID.
func TestUndescribedSuccessorGetsNoStandbyOfItsOwn(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		b.activate(client.ActivateRequest{All: true})
		b.put("db", 2, 0)
		b.awaitArchived("db")
		b.faults(storeGone)
		w.bucket.Lose("descriptions/"+b.volume("db").UUID().String(), func(all []string) []string { return all })
		a.follow(client.FollowRequest{})
		time.Sleep(time.Minute)
		if n := len(a.Servers[0].Volumes()); n != 1 {
			w.t.Errorf("the first site has %d volumes", n)
		}
	})
}

func TestFollowRightAfterAnActivationMakesNoStrayStandby(t *testing.T) {
	followed(t, 3, func(w *world, a, b *site) {
		b.faults(archivetest.Faults{Slow: time.Second})
		b.activate(client.ActivateRequest{All: true})
		b.put("db", 2, 0)
		for range 40 {
			for _, s := range []*site{a, b} {
				s.must(s.operator().Follow(w.t.Context(), client.FollowRequest{URL: "memory"}))
				if n := len(s.Servers[0].Volumes()); n != 1 {
					w.t.Fatalf("site %s has %d volumes", s.name, n)
				}
			}
			time.Sleep(500 * time.Millisecond)
		}
		a.awaitFollowed(b, "db")
	})
}

// copyArchive copies the store to a new directory, and returns its URL.
func (w *world) copyArchive() string {
	url := "file://" + w.t.TempDir()
	to, err := objstore.Open(url)
	w.a.must(to, err)
	from, _ := w.bucket.Copy()
	for name := range from.Objects {
		b, err := from.Get(w.t.Context(), name, 1<<30)
		w.a.must(b, err)
		w.a.must(nil, to.Put(w.t.Context(), name, b, false))
	}
	return url
}

// Bug: the standbys went on asking the old address.
func TestStandbysFollowTheArchiveToANewAddress(t *testing.T) {
	followed(t, 1, func(w *world, a, b *site) {
		b.faults(storeGone)
		a.put("db", 2, 0)
		a.awaitArchived("db")
		url := w.copyArchive()
		r, err := b.operator().Follow(w.t.Context(), client.FollowRequest{URL: url})
		if err != nil || len(r.Volumes) != 1 || r.Volumes[0].Action != client.FollowKeeps || r.Volumes[0].Failure != "" {
			w.t.Fatalf("follow: %+v, %v", r, err)
		}
		b.awaitFollowed(a, "db")
		b.want("db", "", row(2))
		for _, policy := range backupmeta.Follows(b.Servers[0].Directory().Metadata()) {
			if policy.Stopped == (policy.URL == url) {
				w.t.Errorf("order: %+v", policy)
			}
		}
	})
}

// Bug: the command renamed the standbys, and then said that it had changed nothing.
func TestActivationOfAnUnknownNameIsRefusedOnlyBeforeTheRenames(t *testing.T) {
	for word, want := range map[string]client.Outcome{"typo": client.OutcomeRefused, "db": client.OutcomeIncomplete, "new": client.OutcomeDone} {
		followed(t, 1, func(w *world, a, b *site) {
			ctx := w.t.Context()
			b.must(b.operator().Follow(ctx, client.FollowRequest{Stop: true})) // so that only the activation renames
			a.must(a.operator().Rename(ctx, "db", client.RenameRequest{To: "new"}))
			time.Sleep(11 * time.Minute)
			_, err := b.operator().Activate(ctx, client.ActivateRequest{Volumes: []string{word}})
			renamed := b.Servers[0].Volume("db") == nil
			if client.OutcomeOf(err) != want || renamed == client.IsRefusal(err) {
				w.t.Errorf("%s: got %v, renamed %v; want the outcome %s", word, err, renamed, want)
			}
		})
	}
}

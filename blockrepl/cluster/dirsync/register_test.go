package dirsync

import (
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

func promise[T any](n *node, setting T) (*Round[T], error) {
	return Register[T]{Directory: n.Directory}.Promise(n.w.t.Context(), setting)
}

func TestChangeBuildsOnWhatAServerOf050StoredWithoutAPromise(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		old := backupmeta.Follow{ID: "x", URL: "u", Version: 5, Copies: 2}
		for _, n := range w.nodes[1:] {
			w.must(n.Merge(n.id, []directory.Entry{old.Entry()}))
		}
		_, err := Register[backupmeta.Follow]{Directory: w.nodes[0].Directory}.Change(w.t.Context(), func(t *directory.Metadata) (backupmeta.Follow, error) {
			was, _ := backupmeta.FollowIn(t, "x")
			return backupmeta.Follow{ID: "x", URL: "u", Copies: was.Copies + 1}, nil
		})
		w.must(err)
		w.heal(parseEntry(t, `{"follow":{"id":"x","version":6,"url":"u","copies":3}}`))
	})
}

func TestSettingIsNotStoredUnderThePromiseForAnother(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		round, err := promise(w.nodes[0], backupmeta.Follow{ID: "x"})
		w.must(err)
		if err := round.Store(w.t.Context(), backupmeta.Follow{ID: "y", URL: "u"}); !errors.Is(err, ErrOvertaken) || w.nodes[0].Metadata().Len() != 1 {
			t.Errorf("got %v and %d entries", err, w.nodes[0].Metadata().Len())
		}
	})
}

func TestStoredPromiseIsRead(t *testing.T) {
	metadata, err := Read("testdata/promise", datadir.OSFiles{})
	if err != nil {
		t.Fatal(err)
	}
	want := directory.Promise{Setting: "server b", Number: 4, Token: 9}
	if got, _ := directory.Lookup[directory.Promise](metadata, "promise/server b"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestExchangesStayRareWhileTheDigestsDiffer(t *testing.T) {
	inWorld(t, 2, func(w *world) {
		a, deaf := w.nodes[0], w.nodes[1]
		deaf.deaf.Store(true)
		want, err := samples()["server"].change(a, 1, func() {})
		w.must(err)
		const longestPause = pauseTimeoutsMax * time.Second
		time.Sleep(10 * longestPause)
		before := w.asked.Load()
		time.Sleep(10 * longestPause)
		// Each server begins one comparison in a pause, which takes three requests of its own and two of the peer's.
		if got := w.asked.Load() - before; got > 2*11*5 || a.Metadata().Digest() == deaf.Metadata().Digest() {
			t.Errorf("%d requests in ten pauses, or the digests agree", got)
		}
		w.must(errors.Join(a.CatchUp(w.t.Context(), false), deaf.CatchUp(w.t.Context(), false)))
		deaf.deaf.Store(false)
		w.heal(want)
	})
}

func TestForcedChangeOfOneOfTwoServersOutranksTheOthersFailedChange(t *testing.T) {
	inWorld(t, 2, func(w *world) {
		a, b := w.nodes[0], w.nodes[1]
		follow := samples()["follow"]
		if _, err := follow.change(a, 2, a.mute); err == nil {
			w.t.Fatal("the change has succeeded on one of two servers")
		}
		a.connect(false, b)
		before := b.Metadata()
		if _, err := follow.change(b, 0, func() {}); !is[*directory.NoMajorityError](err) || b.Metadata() != before {
			w.t.Fatalf("got %v, want a refusal that leaves no promise", err)
		}
		forced := Register[backupmeta.Follow]{Directory: b.Directory, Force: true}
		_, err := forced.Replace(w.t.Context(), backupmeta.Follow{}, backupmeta.Follow{ID: "x", URL: "u"})
		w.must(err)
		w.heal(backupmeta.Follow{ID: "x", URL: "u", Version: 2}.Entry())
	})
}

func TestLeavingServerCountsUnlessItHasPromisedAHigherBallot(t *testing.T) {
	for promised, want := range map[uint64]error{1: nil, 2: ErrOvertaken} {
		inWorld(t, 2, func(w *world) {
			a, b := w.nodes[0], w.nodes[1]
			a.loses.Store(new(func(*Request) bool {
				e, _ := a.Metadata().Server(b.id)
				return e.State == directory.Retired
			}))
			retired := directory.Server{ID: b.id, Standing: directory.Standing{Change: 1, State: directory.Retired}}
			round, err := Register[directory.Server]{Directory: a.Directory, Leaving: b.id}.Promise(w.t.Context(), retired)
			w.must(err)
			b.mute()
			w.must(b.Put(directory.EntryOf(directory.Promise{Setting: directory.ServerKey(b.id), Number: promised})))
			if err := round.Store(w.t.Context(), retired); !errors.Is(err, want) {
				t.Errorf("ballot %d is promised: got %v, want %v", promised, err, want)
			}
		})
	}
}

func TestJoinOutranksTheMovesOfTheOldMachine(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		a := w.nodes[0]
		w.must(a.Put(directory.Server{ID: a.id, Profile: directory.Profile{Term: 5, Version: 9, Addr: "old:1"}}.Entry()))
		joined := directory.Server{ID: a.id, Standing: directory.Standing{Change: 1}, Profile: directory.Profile{Addr: "new:1"}}
		round, err := promise(a, joined)
		w.must(err)
		w.must(round.Store(w.t.Context(), joined))
		if got, _ := a.Metadata().Server(a.id); got.Addr != joined.Addr {
			t.Errorf("got %+v", got)
		}
	})
}

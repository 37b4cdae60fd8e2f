package directory

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

var a, b, c = record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("c")

func living(id int, name string) Volume {
	return Volume{ID: record.VolumeID{1, byte(id), byte(id >> 8)}, Naming: Naming{Name: name, State: Living}}
}

func metadataOf(entries ...Entry) *Metadata {
	t, _ := new(Metadata).Merge(entries...)
	return t
}

// randomEntry draws from few values, so that versions tie.
func randomEntry(r *rand.Rand) Entry {
	word := func() string { return string(rune('x' + r.IntN(3))) }
	switch r.IntN(6) {
	case 5:
		return EntryOf(Promise{Setting: "x", Number: 1 + r.Uint64N(2), Token: r.Uint64N(3)})
	case 0:
		v := living(r.IntN(2), word())
		v.Change, v.State, v.Pending, v.Size = r.Uint64N(2), volumeStates[r.IntN(4)], r.IntN(2) == 0, r.Int64N(3)
		v.Number, v.Members = r.Uint64N(2), []Seat{{ID: record.MustServerID(word())}}
		return v.Entry()
	case 1:
		return Server{a, Standing{Change: r.Uint64N(2), State: serverStates[r.IntN(3)]},
			Profile{Term: r.Uint64N(2), Version: r.Uint64N(2), Addr: word()}, Cordon{Version: r.Uint64N(2), Lasting: r.IntN(2) == 0}}.Entry()
	case 2:
		return Credential{Server: a, Version: r.Uint64N(2), Serial: word()}.Entry()
	case 3:
		return Revocation{Name: "db", Until: at(r.Int64N(2)), Replaced: r.IntN(2) == 0}.Entry()
	}
	return Revocation{Serial: "1", Name: word()}.Entry()
}

func TestMetadataAgreesInAnyOrderOfMerging(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		var list []Entry
		for range 10 {
			list = append(list, randomEntry(r))
		}
		want := metadataOf(list...)
		r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
		got := metadataOf(list[:5]...)
		for e := range metadataOf(list[3:]...).All() {
			got, _ = got.Merge(e)
		}
		if got.Digest() != want.Digest() || !reflect.DeepEqual(got.Holders("x"), want.Holders("x")) {
			t.Fatalf("seed %d: the tables differ", seed)
		}
		if _, changed := got.Merge(list...); len(changed) > 0 {
			t.Fatalf("seed %d: merging again changes %v", seed, changed[0].Key())
		}
	}
}

func TestOneAuthorityCannotUndoAnother(t *testing.T) {
	removed, stale := living(1, "v"), living(1, "v")
	removed.Change, removed.State, stale.Number = 1, Removed, 9
	before := metadataOf(stale.Entry(), Server{ID: a, Profile: Profile{Version: 9}}.Entry())
	metadata, _ := before.Merge(removed.Entry(), Server{ID: a, Standing: Standing{Change: 1, State: Retired}}.Entry())
	if v, _ := metadata.Volume(stale.ID); v.State != Removed || v.Number != 9 || len(metadata.Holders("v")) > 0 {
		t.Errorf("the volume is %+v", v)
	}
	if s, _ := metadata.Server(a); s.Votes() || s.Version != 9 {
		t.Errorf("the server is %+v", s)
	}
	if len(before.Holders("v")) != 1 {
		t.Error("the earlier table has changed")
	}
}

func TestLargeDirectoriesExchangeLittle(t *testing.T) {
	var list []Entry
	for i := range 10000 {
		list = append(list, living(i, fmt.Sprint("v", i)).Entry())
	}
	old := metadataOf(list...)
	now, _ := old.Merge(living(10000, "new").Entry())
	sent, next := now.Differing(new(old.Sums()), 0, 1000)
	if got, _ := old.Merge(sent...); len(sent) > 80 || next != Buckets || got.Digest() != now.Digest() {
		t.Errorf("sent %d entries, up to bucket %d", len(sent), next)
	}
}

func TestNameIsGrantedOnce(t *testing.T) {
	alive := true
	g := Grants{Alive: func(Claimant) bool { return alive }}
	first, second := living(1, "v"), living(2, "v")
	grant := func(metadata *Metadata, v Volume, now time.Duration) bool {
		return g.Grant(metadata, Claim{Name: v.Name, Volume: v.ID}, Claimant{Server: a}, now) == nil
	}
	empty := new(Metadata)
	if !grant(empty, first, 0) || grant(empty, second, ClaimKept-1) {
		t.Error("a claim does not hold its name")
	}
	if !grant(empty, second, ClaimKept) {
		t.Error("a claim outlasts its bound")
	}
	if alive = false; !grant(empty, first, ClaimKept) {
		t.Error("a claim outlasts its server")
	}
	if grant(metadataOf(first.Entry()), second, 0) || grant(metadataOf(first.Entry(), second.Entry()), second, 0) {
		t.Error("the name of a living volume is granted")
	}
}

func TestHalfIsNoMajority(t *testing.T) {
	only := func(id record.ServerID) bool { return id == a }
	if Majority([]record.ServerID{a, b}, only) == nil || Majority([]record.ServerID{a}, only) != nil {
		t.Error("one of two is a majority, or one of one is none")
	}
	want := "this change needs 2 of the cluster's 3 servers, and only 1 can store it: start 1 of b, c; if they are gone for good, add --no-majority"
	if got := Majority([]record.ServerID{c, b, a}, only).Error(); got != want {
		t.Errorf("got %q", got)
	}
}

func TestOneSideOfASplitBrainCannotDismissTheOthersWitness(t *testing.T) {
	own := roster.Roster{Members: append(roster.Members(roster.Copy, a), roster.Members(roster.Witness, c)...), InSync: []roster.Server{{ID: a}}}
	forced := Seats{Members: []Seat{{ID: a}, {ID: b}}, Forks: []uint64{7}}
	if !forced.ForkedFrom(&own, c) {
		t.Error("a side that has never known the witness makes it a former member")
	}
	if forced.Evicted = []record.ServerID{c}; forced.ForkedFrom(&own, c) {
		t.Error("a witness stays although the forced side has replaced it")
	}
}

func TestForcedPromotionOfACopyInSyncIsNoSplitBrain(t *testing.T) {
	own := roster.Roster{Members: roster.Members(roster.Copy, a, b), InSync: []roster.Server{{ID: a}, {ID: b}}}
	for _, row := range []struct {
		seat   Seat
		forked bool
	}{
		{Seat{ID: b, Role: roster.Copy}, false},
		{Seat{ID: b, Role: roster.Copy, Voteless: true}, true},
		{Seat{ID: b, Role: roster.Copy, Incarnation: record.Incarnation{1}}, true},
		{Seat{ID: b, Role: roster.Witness}, true},
		{Seat{ID: c, Role: roster.Copy}, true},
	} {
		forced := Seats{Members: []Seat{row.seat}, Evicted: []record.ServerID{a}, Forks: []uint64{7}}
		if got := forced.ForkedFrom(&own, a); got != row.forked {
			t.Errorf("%+v: got %v, want %v", row.seat, got, row.forked)
		}
	}
}

func TestResolutionDismissesAMemberThatOnlyTheLosingSideKnew(t *testing.T) {
	own := roster.Roster{Epoch: record.Epoch{Counter: 2, Server: a}, Members: roster.Members(roster.Copy, a, c), Forks: []roster.Fork{{ID: 1}}}
	v := Volume{Seats: Seats{Members: []Seat{{ID: a}, {ID: b}}, Forks: []uint64{2}}}
	if !v.ForkedFrom(&own, c) {
		t.Error("it is a former member before the operator has chosen a side")
	}
	if v = v.merge(&Volume{Overruled: own.Epoch}); v.ForkedFrom(&own, c) {
		t.Error("it stays although its side was given up")
	}
}

func TestEmptiedServerCountsOnlyIfNoMajorityCanHaveForgotten(t *testing.T) {
	kinds := map[rune]Source{'?': Unseen, '-': Silent, 'f': Forgetful, 'I': Intact}
	for voters, want := range map[string]bool{
		"f": true, "ff?": true, "fI?": true, "f??": false, // a new cluster
		"fI": true, "f-": false, "fII": true, "fI-": false, "ffI": true, "ff-": false,
		"fII-": true, "fIII-": true, "fII--": false, "ffII-": false, "fII-?": true,
		"ffI--": false,             // two [[server]] tables were added on one server of three
		"II-":   true, "I-": false, // at a door
	} {
		var list []Source
		for _, c := range voters {
			list = append(list, kinds[c])
		}
		if got := MayCount(list); got != want {
			t.Errorf("%s: got %v, want %v", voters, got, want)
		}
	}
}

func TestRetirementAndMembershipExcludeEachOther(t *testing.T) {
	retire, create := Retirement(c, record.VolumeID{9}), Claim{Name: "v", Volume: record.VolumeID{1}, Members: []record.ServerID{b, c}}
	admit, empty := Admission(record.VolumeID{2}, c), new(Metadata)
	for _, row := range []struct {
		first, second Claim
		refused, veto bool
	}{
		{retire, create, true, false}, {create, retire, true, false}, {retire, admit, true, false}, {admit, retire, true, true},
		{create, admit, false, false}, {create, Retirement(a, record.VolumeID{9}), false, false}, {retire, Retirement(c, record.VolumeID{8}), true, false},
	} {
		g := Grants{Alive: func(Claimant) bool { return true }}
		if err := g.Grant(empty, row.first, Claimant{Server: a}, 0); err != nil {
			t.Fatal(err)
		}
		if err := g.Check(empty, row.second, 0); (err != nil) != row.refused || err != nil && err.IsVeto() != row.veto {
			t.Errorf("%q after %q: %+v", row.second.Name, row.first.Name, err)
		}
		if g.Release(row.first); g.Check(empty, row.second, 0) != nil {
			t.Errorf("%q is refused after the release of %q", row.second.Name, row.first.Name)
		}
	}
	if new(Grants).Check(metadataOf(Server{ID: c, Standing: Standing{Change: 1, State: Retired}}.Entry()), create, 0) == nil {
		t.Error("a retired server may become a member")
	}
}

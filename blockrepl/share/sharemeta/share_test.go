package sharemeta

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

func living(id byte, name string) directory.Volume {
	return directory.Volume{ID: record.VolumeID{1, id}, Naming: directory.Naming{Name: name, State: directory.Living}}
}

func metadataOf(entries ...directory.Entry) *directory.Metadata {
	t, _ := new(directory.Metadata).Merge(entries...)
	return t
}

// shareAt returns a share of v that was created at the second when.
func shareAt(v directory.Volume, address string, when int64) Share {
	return Share{Volume: v.ID, Version: directory.Ballot{Number: 1}, Definition: &ShareDefinition{
		ShareSpec: client.ShareSpec{Kind: client.ShareNFS, Address: netip.MustParsePrefix(address)}, Serial: v.Name, Created: time.Unix(when, 0)}}
}

func servable(t *directory.Metadata) string {
	var names []string
	for _, s := range AllServable(t) {
		names = append(names, s.Volume)
	}
	return strings.Join(names, " ")
}

func TestOnlyTheOlderOfTwoSharesWithOneAddressIsServable(t *testing.T) {
	x := living(1, "x")
	y := living(2, "y")
	older := shareAt(y, "10.0.0.200/24", 1)
	both := metadataOf(x.Entry(), y.Entry(), shareAt(x, "10.0.0.200/16", 2).Entry(), older.Entry())
	if got := servable(both); got != "y" {
		t.Errorf("servable: %q, want y", got)
	}
	removed, _ := both.Merge(Share{Volume: y.ID, Version: directory.Ballot{Number: 2}}.Entry())
	if got := servable(removed); got != "x" {
		t.Errorf("after the removal: %q, want x", got)
	}
	older.Pending = true
	if got := servable(metadataOf(x.Entry(), y.Entry(), shareAt(x, "10.0.0.200/24", 2).Entry(), older.Entry())); got != "x" {
		t.Errorf("beside a pending share: %q, want x", got)
	}
}

func TestShareFollowsARenameAndEndsWithItsVolume(t *testing.T) {
	v := living(1, "x")
	share := shareAt(v, "10.0.0.200/24", 1)
	v.Change++
	v.Name = "renamed"
	if got := servable(metadataOf(v.Entry(), share.Entry())); got != "renamed" {
		t.Errorf("after a rename: %q", got)
	}
	v.Removal++
	for _, v.State = range []directory.VolumeState{directory.Removed, directory.Living} {
		metadata := metadataOf(v.Entry(), share.Entry())
		if rivals := Rivals(metadata, living(2, "y").ID, share.Definition); servable(metadata) != "" || len(rivals) > 0 {
			t.Errorf("%s after a removal: servable are %q, and the address is held by %v", v.State, servable(metadata), rivals)
		}
	}
}

// randomShare draws from few values, so that versions tie.
func randomShare(r *rand.Rand, id record.VolumeID) Share {
	word := func() string { return string(rune('x' + r.IntN(3))) }
	s := Share{Volume: id, Promised: directory.Ballot{Number: r.Uint64N(3)}, Version: directory.Ballot{Number: 1 + r.Uint64N(2)}, Pending: r.IntN(2) == 0,
		Dormant: DormantShare{Version: r.Uint64N(2), Share: &client.Share{Serial: word()}}}
	if r.IntN(3) > 0 {
		s.Definition = &ShareDefinition{Serial: word()}
	}
	return s
}

func TestSharesAgreeInAnyOrderOfMerging(t *testing.T) {
	states := []directory.VolumeState{directory.Living, directory.Removed, directory.Gone, directory.Living}
	for seed := range uint64(400) {
		r := rand.New(rand.NewPCG(seed, 0))
		v := living(1, "x")
		history := states[:1+seed%4]
		var list []directory.Entry
		for _, v.State = range history {
			v.Change++
			list = append(list, v.Entry(), randomShare(r, v.ID).Entry(), randomShare(r, v.ID).Entry())
		}
		want := metadataOf(list...)
		r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
		if metadataOf(list...).Digest() != want.Digest() {
			t.Fatalf("seed %d: the order within one file or message matters", seed)
		}
		got, _ := metadataOf(list[:2]...).Merge(slices.Collect(metadataOf(list[1:]...).All())...)
		if len(history) == len(states) { // a server that saw the volume as gone must fetch what it has deleted
			got, _ = got.Merge(slices.Collect(want.All())...)
		}
		if _, kept := got.Get(ShareKey(v.ID)); got.Digest() != want.Digest() || kept == (v.State == directory.Gone) {
			t.Fatalf("seed %d: the tables differ, or the share of a %s volume is kept: %t", seed, v.State, kept)
		}
		if v.State == directory.Gone && len(directory.Find[Share](got, dormantShares)) > 0 {
			t.Fatalf("seed %d: the index lists a deleted entry", seed)
		}
	}
}

func TestDeletedEntryIsNotMistakenForALag(t *testing.T) {
	v := living(1, "x")
	if got := VersionIn(metadataOf(v.Entry()), v.ID, 5); got != 0 {
		t.Errorf("a server that lags has version %d", got)
	}
	v.Removal++
	undeleted := metadataOf(v.Entry())
	next := directory.KindOf[Share]().NextNumber(undeleted, Share{Volume: v.ID})
	if VersionIn(undeleted, v.ID, 5) != 5 || VersionIn(undeleted, v.ID, next) >= next {
		t.Error("after an undeletion, the server lags behind the deleted share, or not behind the next one")
	}
}

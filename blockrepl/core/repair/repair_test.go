package repair

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

// ballotsOf parses words such as "+1 ?2<a -": good with content 1, unchecked with content 2 and made from a, missing.
func ballotsOf(text string) (list []Ballot) {
	for i, w := range strings.Fields(text) {
		b := Ballot{Server: record.MustServerID(string(rune('a' + i))), Condition: map[byte]Condition{'+': Good, '?': Unchecked, '!': Wrong, '-': Missing}[w[0]]}
		if len(w) > 1 {
			b.Hash = uint64(w[1] - '0')
		}
		if _, origin, ok := strings.Cut(w, "<"); ok {
			b.Origin = record.MustServerID(origin)
		}
		list = append(list, b)
	}
	return list
}

func TestVoteOverwritesOnlyWhatIsProvedWrong(t *testing.T) {
	const open, undecided = -1, -2
	b := record.MustServerID("b")
	for _, c := range []struct {
		ballots string
		choice  Choice
		want    int // the winning content
	}{
		{"?1", Choice{}, 1},
		{"?1 ?1 -", Choice{}, 1},
		{"?1 -", Choice{}, open},
		{"?1 !1", Choice{}, open},
		{"?2 ?1 ?1", Choice{}, 1},
		{"?1 ?2", Choice{}, undecided},
		{"?1 ?2 -", Choice{}, undecided},
		{"?1 ?2 ?3", Choice{}, undecided},
		{"?1 +2 -", Choice{}, 2},
		{"+2 +1 +1", Choice{}, 1},
		{"+1 +2", Choice{}, undecided},
		{"+1 ?2 ?2", Choice{}, undecided},
		{"?1 ?2 ?1<a", Choice{}, undecided},
		{"?1 - ?1<a", Choice{}, open},
		{"+1 +2 ?1<a", Choice{}, undecided},
		{"?1 ?1<a ?1<a", Choice{}, 1},
		{"?2 ?1<a ?1<a", Choice{}, 1},
		{"?1 ?1<a ?2<a", Choice{}, 1},
		{"?1 ?2", Choice{Server: b}, 2},
		{"?1 !2 ?3", Choice{Server: b}, undecided},
		{"?1 ?2 ?1", Choice{Server: b}, 1},
		{"?1 ?2 ?1", Choice{Server: b, Always: true}, 2},
	} {
		ballots := ballotsOf(c.ballots)
		outcome, winner := Vote(ballots, c.choice)
		got := map[Outcome]int{Open: open, Undecided: undecided}[outcome]
		if outcome == Decided {
			got = int(ballots[winner].Hash)
		}
		if got != c.want {
			t.Errorf("%s, choice %v: got %d, want %d", c.ballots, c.choice, got, c.want)
		}
	}
}

func TestOneCopyDoesNotOverruleOurSum(t *testing.T) {
	for _, c := range []struct {
		hasSum  bool
		offers  string
		want    int // the chosen content; ours is 9
		checked bool
	}{
		{true, "+1", 0, false},
		{true, "+9", 9, true},
		{true, "+1 +1", 1, true},
		{true, "?1 ?1", 0, false},
		{false, "!2 +1", 1, true},
		{false, "+1 +2", 0, false},
		{false, "?1 ?1", 1, false},
		{false, "?1 ?2", 0, false},
		{false, "!1 -", 0, false},
	} {
		var offers []Offer
		for _, b := range ballotsOf(c.offers) {
			offers = append(offers, Offer{Data: []byte{byte(b.Hash)}, Condition: b.Condition})
		}
		got := 0
		i, checked := Choose([]byte{9}, c.hasSum, offers)
		if i >= 0 {
			got = int(offers[i].Data[0])
		}
		if got != c.want || checked != c.checked {
			t.Errorf("%+v: got %d, checked %v", c, got, checked)
		}
	}
}

func TestSetAgreesWithABitmap(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	var s Set
	var want [200]bool
	for range 2000 {
		lo, add := r.Int64N(190), r.IntN(2) == 0
		x := record.Extent{Lo: lo, Hi: lo + r.Int64N(10)}
		if add {
			s = s.With(x)
		} else {
			s = s.Without(x)
		}
		for i := x.Lo; i < x.Hi; i++ {
			want[i] = add
		}
		for i, in := range want {
			if s.Overlaps(record.Extent{Lo: int64(i), Hi: int64(i) + 1}) != in {
				t.Fatalf("byte %d in %v: want %v", i, s, in)
			}
		}
		if c := s.Coarse(3); len(c) > 3 || len(s.Without(c...)) > 0 {
			t.Fatalf("%v coarsened to %v", s, c)
		}
	}
}

func TestRedoAppliesOnlyTheOverlap(t *testing.T) {
	p := []byte("abcdefgh")
	for _, rec := range []*record.Record{record.NewWrite(98, []byte("1234")), record.NewZero(104, 1), record.NewWrite(107, []byte("56")), record.NewTrim(0, 100)} {
		if err := Redo(p, 100, rec); err != nil {
			t.Fatal(err)
		}
	}
	if want := []byte("34cd\x00fg5"); !slices.Equal(p, want) {
		t.Errorf("got %q, want %q", p, want)
	}
}

func TestOneAccidentIsNoRottingDisk(t *testing.T) {
	for name, c := range map[string]struct {
		apart     time.Duration
		blocks    int64 // that the 50 repairs go round
		fresh     bool
		scrubsEnd bool // an inquiry ends before the next repair
		rots      bool
	}{
		"one accident, found at once":          {apart: time.Millisecond, blocks: 50},
		"one accident, found during its scrub": {apart: time.Hour, blocks: 50},
		"the same accident twice":              {apart: time.Millisecond, blocks: 25},
		"rare damage":                          {apart: 48 * time.Hour, blocks: 50, fresh: true},
		"new damage after each scrub":          {apart: time.Hour, blocks: 50, scrubsEnd: true, rots: true},
		"failed reads, or damage behind it":    {apart: time.Hour, blocks: 50, fresh: true, rots: true},
		"one block again and again":            {apart: time.Millisecond, blocks: 1, rots: true},
		"a few blocks again and again":         {apart: time.Millisecond, blocks: 4, rots: true},
	} {
		var w Wear
		now := time.Unix(0, 0)
		for i := range int64(50) {
			now = now.Add(c.apart)
			at := i % c.blocks * 2 * Block
			if w = w.After(now, Set{{Lo: at, Hi: at + Block}}, c.fresh); c.scrubsEnd && w.Inquiring(now) {
				w, _ = w.Scrubbed(w.Blocks)
			}
		}
		if w.Rotting(now) != c.rots {
			t.Errorf("%s: want rotting %v: %+v", name, c.rots, w)
		}
	}
}

// Nobody reads the volume, so only scrubs find the damage.
func TestScrubsFollowEachOtherUntilTheyHaveShownRot(t *testing.T) {
	var w Wear
	now, at := time.Unix(0, 0), int64(0)
	for again := true; again && !w.Rotting(now); {
		for range 5 {
			now, at = now.Add(time.Hour), at+2*Block
			w = w.After(now, Set{{Lo: at, Hi: at + Block}}, false)
		}
		w, again = w.Scrubbed(0)
	}
	if !w.Rotting(now) {
		t.Errorf("the scrubs have ended: %+v", w)
	}
}

func TestScrubIsDue(t *testing.T) {
	const day = 24 * time.Hour
	for want, list := range map[bool][]Schedule{
		true: {
			{Every: day, Age: day, Quiet: day, Master: true},
			{Every: day, Age: -400 * day, Quiet: day, Master: true},
			{Quiet: time.Minute, Doubted: true, Inquiring: true},
			{Every: day, Age: day + time.Hour, Quiet: day},
			{Every: day, Quiet: time.Minute, Master: true, Begun: true},
			{Every: 30 * day, Quiet: time.Minute, Master: true, Unchecked: true},
			{Every: 30 * day, Age: 3 * day, Quiet: day, Master: true, Unchecked: true, Tried: true},
		},
		false: {
			{Age: 400 * day, Quiet: day, Master: true, Begun: true, Unchecked: true},
			{Every: day, Age: day, Quiet: day},
			{Every: day, Age: 2 * day, Quiet: time.Minute, Begun: true},
			{Every: 30 * day, Age: day, Quiet: day, Master: true, Unchecked: true, Tried: true},
		},
	} {
		for _, s := range list {
			if s.Due() != want {
				t.Errorf("%+v: want %v", s, want)
			}
		}
	}
}

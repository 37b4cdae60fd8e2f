package resync

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestLatestWorkShowsRemainingTime(t *testing.T) {
	var clock replica.Time
	s := Works{Clock: func() replica.Time { return clock }}
	want := func(want Progress) {
		t.Helper()
		if got, ok := s.Progress(); got != want || ok != (want != Progress{}) {
			t.Errorf("got %+v, %v; want %+v", got, ok, want)
		}
	}
	want(Progress{})
	one := s.Begin("verify", 1000)
	want(Progress{What: "verify", Total: 1000})
	clock = clock.Add(2 * time.Second)
	one.Reach(400)
	want(Progress{What: "verify", Done: 400, Total: 1000, Left: 3 * time.Second})
	two := s.Begin("init", 2000)
	one.End() // not the one that is shown
	two.Reach(3000)
	want(Progress{What: "init", Done: 2000, Total: 2000})
	two.End()
	want(Progress{})
}

func TestImageIsBlankWhenAllOfItIsZero(t *testing.T) {
	const size = 3*blankStep + 512
	for what, c := range map[string]struct {
		change image.Change
		want   Blankness
		off    int64
	}{
		"new":                 {image.Change{Kind: record.KindTrim, Len: 512}, Blank, size},
		"allocated":           {image.Change{Kind: record.KindWrite, Len: size, Data: make([]byte, size)}, Blank, size},
		"a byte at its end":   {image.Change{Kind: record.KindWrite, Off: size - 1, Len: 1, Data: []byte{1}}, HasContent, 3 * blankStep},
		"a byte at its start": {image.Change{Kind: record.KindWrite, Len: 1, Data: []byte{1}}, HasContent, 0},
	} {
		img, s := openImage(t, size), Works{Clock: now}
		apply(t, img, c.change)
		got, off, err := LookBlank(img, s.Begin("look", size), func() bool { return false })
		if got != c.want || off != c.off || err != nil {
			t.Errorf("%s: got %d at %d, %v; want %d at %d", what, got, off, err, c.want, c.off)
		}
	}
	img, s, asked := openImage(t, size), Works{Clock: now}, 0
	got, off, err := LookBlank(img, s.Begin("look", size), func() bool { asked++; return asked > 2 })
	if got != Unknown || off != 2*blankStep || err != nil {
		t.Errorf("ended: got %d at %d, %v", got, off, err)
	}
}

package reservation

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// countingHost counts the copies that a book reads.
type countingHost struct {
	host
	read int
}

func (h *countingHost) Copies() []Copy {
	h.read += len(h.copies)
	return h.copies
}

func (h *countingHost) copyOf(id record.VolumeID) (Copy, bool) {
	h.read++
	if i := slices.IndexFunc(h.copies, func(c Copy) bool { return c.Volume == id }); i >= 0 {
		return h.copies[i], true
	}
	return Copy{}, false
}

func TestForecastReadsOnlyTheCopiesThatHaveChanged(t *testing.T) {
	const seed = 1
	t.Logf("seed %d", seed)
	r, h := rand.New(rand.NewPCG(seed, 0)), new(countingHost)
	randomCopy := func(i int) Copy {
		return Copy{Volume: record.VolumeID{1, byte(i)}, Disk: []string{"one", "two", ""}[r.IntN(3)], SizeBytes: 1 + r.Int64N(9)}
	}
	for i := range 200 {
		h.copies = append(h.copies, randomCopy(i))
	}
	exact := h.ledger()
	b := New(h, exact.clock)
	b.CopyOf = h.copyOf
	b.Forecast(record.VolumeID{})
	for range 300 {
		c := randomCopy(r.IntN(250))
		h.copies = slices.DeleteFunc(h.copies, func(o Copy) bool { return o.Volume == c.Volume })
		if r.IntN(4) > 0 {
			h.copies = append(h.copies, c)
		}
		b.Changed(c.Volume)
		h.read = 0
		own := randomCopy(r.IntN(250)).Volume
		if got, want := b.Forecast(own), exact.Forecast(own); !reflect.DeepEqual(got, want) || h.read > 2 {
			t.Fatalf("after reading %d copies the sheet is %+v, want %+v after two", h.read, got, want)
		}
	}
}

func TestCopyThatGetsItsIDCountsOnce(t *testing.T) {
	h := &countingHost{host: host{copies: []Copy{{Disk: "one", SizeBytes: 10}}}}
	b := h.ledger()
	b.CopyOf = h.copyOf
	wantOne(t, b, "while a table creates it", 100, 10)
	h.copies[0].Volume = record.VolumeID{1}
	b.Changed(h.copies[0].Volume)
	wantOne(t, b, "afterwards", 100, 10)
}

package apply

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/zeebo/xxh3"
)

func TestOnlyAnImageWithOtherDataIsForeign(t *testing.T) {
	own, other := bytes.Repeat([]byte{1}, 3*headBytes), bytes.Repeat([]byte{2}, 3*headBytes)
	var samples []saved.Sample
	for i := range int64(3) {
		samples = append(samples, saved.Sample{Off: i * headBytes, Len: sampleBytes, Sum: xxh3.Hash(own[:sampleBytes])})
	}
	for name, c := range map[string]struct {
		head, rest []byte
		want       bool
	}{
		"the same":          {own, own, false},
		"changed in a part": {other, own, false},
		"another disk":      {other, other, true},
		"wiped":             {make([]byte, headBytes), other, false},
	} {
		path := filepath.Join(t.TempDir(), "image")
		if err := os.WriteFile(path, slices.Concat(c.head[:headBytes], c.rest[headBytes:]), 0o600); err != nil {
			t.Fatal(err)
		}
		img, err := image.Open(image.Options{Path: path, Size: 3 * headBytes})
		if err != nil {
			t.Fatal(err)
		}
		s := NewSampler(img, slog.New(slog.DiscardHandler))
		if why := s.Unlike(samples, 1); s.IsForeign() != c.want {
			t.Errorf("%s: foreign is %v: %s", name, !c.want, why)
		}
		if err := img.Close(); err != nil {
			t.Error(err)
		}
	}
}

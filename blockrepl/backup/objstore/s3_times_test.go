package objstore

import (
	"strings"
	"testing"
	"time"
)

func TestVersionTimeComesFromAULID(t *testing.T) {
	listed := time.Unix(1.7e9, 0)
	for id, want := range map[string]time.Time{
		"01HF7YAT00" + strings.Repeat("Z", 16): time.UnixMilli(1700000000000),
		"01HF7YAT01" + strings.Repeat("Z", 16): time.UnixMilli(1700000000001),
		strings.Repeat("Z", 26):                listed,
		"01hf7yat01" + strings.Repeat("z", 16): listed,
		"null":                                 listed,
	} {
		if got := new(product).versionTime(id, listed); !got.Equal(want) {
			t.Errorf("%s: got %v, want %v", id, got, want)
		}
	}
}

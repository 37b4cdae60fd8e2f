package config

import (
	"math"
	"strings"
	"testing"
)

func TestDefaultLimitsFollowTheLimitOfOpenFiles(t *testing.T) {
	for files, want := range map[uint64]Capacity{
		0:              {256, 64, 4096},
		1024:           {256, 64, 4096},
		4096:           {1024, 256, 4096},
		65536:          {4096, 1024, 16384},
		math.MaxUint64: {4096, 1024, 16384},
	} {
		if got := Default().Limits.capacity(files); got != want {
			t.Errorf("%d open files: got %+v, want %+v", files, got, want)
		}
		if got := (Limits{3, 2}).capacity(files); got.Connections != 3 || got.Handshakes != 2 {
			t.Errorf("%d open files: got %+v, want the configured limits", files, got)
		}
	}
}

func TestLimitOfZeroIsRefused(t *testing.T) {
	for _, key := range []string{"connections", "handshakes"} {
		if err := Default().Parse("[limits]\n" + key + " = 0"); err == nil || !strings.Contains(err.Error(), "at least 1") {
			t.Errorf("%s: got %v, want a refusal", key, err)
		}
	}
}

package relocate

import "testing"

func TestLogTarget(t *testing.T) {
	for _, row := range []struct {
		name, image, log, wanted, draining string
		taken                              bool
		want                               string
	}{
		{"whole", "d0", "d0", "d0", "", false, ""},
		{"upgrade", "d0", "data", "d0", "", false, "d0"},
		{"follows its image", "d1", "d0", "d1", "d0", false, "d1"},
		{"waits for its image", "d0", "data", "d0", "d0", false, ""},
		{"stays with a removed image", "d0", "d0", "d0", "d0", false, ""},
		{"a pool's store is drained", "pool", "d0", "d0", "d0", false, "data"},
		{"the drained data directory keeps a pool's logs", "pool", "d0", "data", "data", false, "data"},
		{"spares a found image's log", "d0", "data", "d0", "", true, ""},
		{"leaves a drained disk even then", "d1", "d0", "d1", "d0", true, "data"},
	} {
		if got := LogTarget(row.image, row.log, row.wanted, row.taken, []string{row.draining}); got != row.want {
			t.Errorf("%s: got %q, want %q", row.name, got, row.want)
		}
	}
}

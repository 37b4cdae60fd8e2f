package browse

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Attached devices and other clients keep a pin across upgrades, so every later version must read these.
func TestPinsOfRelease050AreRead(t *testing.T) {
	volume := record.VolumeID{1, 2, 3}
	for text, want := range map[string]pin{
		"01020300-0000-0000-0000-000000000000~17~18446744073709551615": {volume: volume, at: record.Pos{Seq: 17, Sum: 1<<64 - 1}},
		"01020300-0000-0000-0000-000000000000~17~monday":               {volume: volume, at: record.Pos{Seq: 17}, snapshot: "monday"},
	} {
		if got, err := parsePin(text); err != nil || got != want || want.String() != text {
			t.Errorf("%s: got %#v, %v; it is written as %s", text, got, err, want)
		}
	}
}

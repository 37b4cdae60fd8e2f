package restorer

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Rosters store these settings, so they must stay readable.
func TestStoredSettingsOfARestoreFromStagingImagesAreRead(t *testing.T) {
	const source = "01020000-0000-0000-0000-000000000000"
	const stored = "continues=" + source + ":12:1769871840:true restored_at=2026-01-31+15%3A04%2B01%3A00"
	var got client.Restored
	restoredFromStagingImages(stored, &got)
	if want := (client.Restored{SourceUUID: source, To: "2026-01-31 15:04+01:00", Number: 12, Done: true}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

package sharemeta

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

func storedStranded(t *testing.T, name string) *directory.Metadata {
	t.Helper()
	text, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	var stored directory.Entry
	if err := json.Unmarshal(text, &stored); err != nil {
		t.Fatal(err)
	}
	if again, err := json.Marshal(stored); err != nil || !bytes.Equal(again, bytes.TrimSpace(text)) {
		t.Errorf("%s is written as %s: %v", name, again, err)
	}
	metadata, _ := new(directory.Metadata).Merge(stored)
	return metadata
}

func TestStoredTargetOutlastsAnyNumberOfOtherShares(t *testing.T) {
	storedStranded(t, "stranded-inherited.json")
	metadata := storedStranded(t, "stranded.json")
	id := record.VolumeID{1}
	for i := range 2 * strandedMax {
		metadata, _ = metadata.Merge(AddStranded(metadata, id, &client.Share{Serial: fmt.Sprint(i)})...)
	}
	if entry, _ := directory.Lookup[Stranded](metadata, strandedKey(id)); len(entry.Shares) != strandedMax {
		t.Errorf("got %d shares, want %d", len(entry.Shares), strandedMax)
	}
	for target, want := range map[string]bool{"iqn.2026-01.example:vm1": true, "iqn.2026-01.example:vm2": false, "": false} {
		if got := WasTarget(metadata, target); got != want {
			t.Errorf("%q: got %t, want %t", target, got, want)
		}
	}
}

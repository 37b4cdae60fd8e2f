package archive_test

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"flag"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/journal/record"
)

var writeGolden = flag.Bool("write-archive", false, "write the fixture of the selected test, which must not change once it was released")

// Every later version must read the archive in testdata/v1.txt.
func TestArchiveOfVersion1IsRead(t *testing.T) {
	const file = "testdata/v1.txt"
	a := &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}
	if *writeGolden {
		modeltest.Small(t, a)
		saveFixture(t, file, a.Store.(*storetest.MemoryStore))
	}
	a.Store = storetest.LoadFixture(t, file)
	p, err := restore.NewPlan(t.Context(), a, func(record.Seq, int64) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	m := new(modeltest.Memory)
	at, err := p.Restore(t.Context(), m, func(int) {})
	want := append(bytes.Repeat([]byte("old."), 128), bytes.Repeat([]byte("new."), 128)...)
	if err != nil || at.Seq != 3 || !bytes.Equal(m.Bytes, want) {
		t.Errorf("number %d, %d bytes, %v; want number 3 with what was written", at.Seq, len(m.Bytes), err)
	}
	if c, err := restore.Verify(t.Context(), a, true, func(int, int) {}); err != nil || len(c.Damage) > 0 || c.Chunks != 1 || c.Segments != 1 {
		t.Errorf("verify: %+v %v", c, err)
	}
}

// Never change these texts.
func TestStoredFillsStayReadable(t *testing.T) {
	for text, into := range map[string]any{
		`{"version":1,"name":"db","size_bytes":1024,"whole":true}`: new(archive.Base),
		`{"version":1,"volume":"7734ef8f-a3e4-f6a3-2dce-e518f6c61135","cluster":"lab","name":"db","size_bytes":1024,"server":"a",` +
			`"written":"2001-09-09T01:46:40Z","lines":[],"epochs":[],` +
			`"fills":[{"kind":"load","began":2,"began_at":1,"ended":8,"ended_at":4},{"kind":"rollback","began":9,"began_at":5}]}`: new(archive.Manifest),
	} {
		err := json.Unmarshal([]byte(text), into)
		if again, _ := json.Marshal(into); err != nil || string(again) != text {
			t.Errorf("%s\nis read as %s, %v", text, again, err)
		}
	}
}

// Never change these texts.
func TestStoredPositionsStayReadable(t *testing.T) {
	for keys, into := range map[string]any{
		`"epoch_sum":"18446744073709551615"`:                        new(archive.Base),
		`"number":7,"sum":"255","epoch_sum":"18446744073709551615"`: new(archive.Departure),
	} {
		err := json.Unmarshal([]byte("{"+keys+"}"), into)
		if again, _ := json.Marshal(into); err != nil || !strings.Contains(string(again), keys) {
			t.Errorf("%s\nis read as %s, %v", keys, again, err)
		}
	}
}

func saveFixture(t *testing.T, file string, m *storetest.MemoryStore) {
	text := ""
	for _, name := range slices.Sorted(maps.Keys(m.Objects)) {
		text += name + " " + hex.EncodeToString(m.Objects[name]) + "\n"
	}
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

package archive

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"flag"
	"iter"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

var writeGolden = flag.Bool("write-archive", false, "write the fixture of the selected test, which must not change once it was released")

// Every later version must read the archive in testdata/v1.txt.
func TestArchiveOfVersion1IsRead(t *testing.T) {
	const file = "testdata/v1.txt"
	a := &Archive{Store: newMemoryStore(), Volume: volumeID}
	if *writeGolden {
		small(t, a)
		saveFixture(t, file, a.Store.(*memoryStore))
	}
	a.Store = loadFixture(t, file)
	p, err := a.Plan(t.Context(), func(record.Seq, int64) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	m := new(memory)
	at, err := p.Restore(t.Context(), m, func(int) {})
	want := append(bytes.Repeat([]byte("old."), 128), bytes.Repeat([]byte("new."), 128)...)
	if err != nil || at.Seq != 3 || !bytes.Equal(m.b, want) {
		t.Errorf("number %d, %d bytes, %v; want number 3 with what was written", at.Seq, len(m.b), err)
	}
	if c, err := a.Verify(t.Context(), true, func(int, int) {}); err != nil || len(c.Damage) > 0 || c.Chunks != 1 || c.Segments != 1 {
		t.Errorf("verify: %+v %v", c, err)
	}
}

// Never change these texts.
func TestStoredFillsStayReadable(t *testing.T) {
	for text, into := range map[string]any{
		`{"version":1,"name":"db","size_bytes":1024,"whole":true}`: new(Base),
		`{"version":1,"volume":"7734ef8f-a3e4-f6a3-2dce-e518f6c61135","cluster":"lab","name":"db","size_bytes":1024,"server":"a",` +
			`"written":"2001-09-09T01:46:40Z","lines":[],"epochs":[],` +
			`"fills":[{"kind":"load","began":2,"began_at":1,"ended":8,"ended_at":4},{"kind":"rollback","began":9,"began_at":5}]}`: new(Manifest),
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
		`"epoch_sum":"18446744073709551615"`:                        new(Base),
		`"number":7,"sum":"255","epoch_sum":"18446744073709551615"`: new(Departure),
	} {
		err := json.Unmarshal([]byte("{"+keys+"}"), into)
		if again, _ := json.Marshal(into); err != nil || !strings.Contains(string(again), keys) {
			t.Errorf("%s\nis read as %s, %v", keys, again, err)
		}
	}
}

// small archives a 1 KiB volume as a base and one later record.
func small(t *testing.T, a *Archive) {
	ctx := context.Background()
	var recs []*record.Record
	at := record.Pos{}
	for i, r := range []*record.Record{record.NewState(record.KindEpoch, []byte("x")), record.NewWrite(0, bytes.Repeat([]byte("old."), 128)), record.NewWrite(512, bytes.Repeat([]byte("new."), 128))} {
		r.Volume, r.Origin = a.Volume, record.MustServerID("a")
		r.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, at, int64(1e18+i))
		at = r.Pos()
		recs = append(recs, r)
	}
	place := func(i int) TimedPos { return TimedPos{recs[i].Pos(), recs[i].Time} }
	segment, err := a.PutRecords(ctx, place(1).Pos, recs[2:])
	if err != nil {
		t.Fatal(err)
	}
	base, err := a.CopyChunks(ctx, still(bytes.Repeat([]byte("old."), 128)), CopyOptions{Version1: true})
	if err != nil {
		t.Fatal(err)
	}
	base.Name, base.BaseName = "vol0", BaseName{At: place(1).Pos, From: place(1).Pos, Time: place(1).Time}
	if err := a.PutBase(ctx, base); err != nil {
		t.Fatal(err)
	}
	h := &Manifest{Cluster: "lab", Name: "vol0", Size: 1024, Server: "a", Written: time.Unix(1e9, 0).UTC(), Timelines: []Timeline{{From: place(1), To: TimedPos{segment.To, segment.Time}}},
		Epochs: []Epoch{{recs[0].Epoch, 1, recs[0].Sum}}}
	object, err := a.sealManifest(h)
	if err == nil {
		err = a.Store.Put(ctx, join(manifestsDir, a.Volume.String()), object, false)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// still is a 1 KiB Source that starts with these bytes.
type still []byte

func (s still) Size() int64 { return 1024 }

func (s still) Data(_ context.Context, x record.Extent) iter.Seq2[record.Extent, error] {
	return allData(x)
}

func (s still) ReadRanges(_ context.Context, ranges []Range) error {
	for _, r := range ranges {
		clear(r.Into)
		copy(r.Into, s[r.Off:])
	}
	return nil
}

func saveFixture(t *testing.T, file string, m *memoryStore) {
	text := ""
	for _, name := range slices.Sorted(maps.Keys(m.list)) {
		text += name + " " + hex.EncodeToString(m.list[name]) + "\n"
	}
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func loadFixture(t *testing.T, file string) *memoryStore {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	m := newMemoryStore()
	for line := range strings.Lines(string(text)) {
		name, object, _ := strings.Cut(strings.TrimSpace(line), " ")
		if m.list[name], err = hex.DecodeString(object); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

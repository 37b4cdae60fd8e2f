package archive_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Every later version must read the archive in testdata/described1.txt.
func TestDescriptionOfVersion1IsRead(t *testing.T) {
	const file = "testdata/described1.txt"
	ctx, want := t.Context(), modeltest.Described()
	a := &archive.Archive{Store: storetest.LoadFixture(t, file), Key: bytes.Repeat([]byte{1}, archive.KeyBytes), Volume: modeltest.VolumeID}
	if e, err := inventory.Find(ctx, a.Store, a.Key, "vol0"); err != nil || !reflect.DeepEqual(e.Description, want) {
		t.Errorf("got %+v, %v; want %+v", e, err, want)
	}
	if got, err := inventory.Seen(ctx, a); err != nil || !got.Equal(modeltest.Noon) {
		t.Errorf("pulse: got %v, %v; want %v", got, err, modeltest.Noon)
	}
	if list, err := archive.Successors(ctx, a.Store, a.Key); err != nil || len(list) != 1 || list[0].Volume != modeltest.VolumeID || list[0].Family() != modeltest.Ancestor {
		t.Errorf("successors: got %v, %v; want the volume", list, err)
	}
	for i, content := range []string{"first", strings.Repeat("old.", 128)} {
		p, err := restore.PlanSnapshot(ctx, a, want.Snapshots[i])
		if got := bytes.TrimRight(modeltest.Restored(t, p, err), "\x00"); string(got) != content {
			t.Errorf("snapshot %d holds %q, want %q", i, got, content)
		}
	}
}

// Every later version must read the project in testdata/project1.txt.
func TestProjectOfADescriptionIsRead(t *testing.T) {
	const file = "testdata/project1.txt"
	want := modeltest.Described()
	want.ProjectID = "00000000000000a1"
	want.Project = "shop"
	want.StateVersion.Projects = 3
	a := &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}
	if *writeGolden {
		modeltest.Describe(t, a, want)
		saveFixture(t, file, a.Store.(*storetest.MemoryStore))
	}
	if e, err := inventory.Find(t.Context(), storetest.LoadFixture(t, file), nil, "vol0"); err != nil || !reflect.DeepEqual(e.Description, want) {
		t.Errorf("got %+v, %v; want %+v", e, err, want)
	}
}

// Every later version must read the share in testdata/share1.txt.
func TestShareOfADescriptionIsRead(t *testing.T) {
	const file = "testdata/share1.txt"
	want := modeltest.Described()
	want.Share = &client.Share{Volume: "vol0", VolumeID: modeltest.VolumeID.String(), Serial: "0123456789abcdef0123456789abcdef", Target: "iqn.2026-01.example:vol0", Authenticated: true,
		ShareSpec: client.ShareSpec{Kind: client.ShareISCSI, Address: netip.MustParsePrefix("10.0.0.201/24"), Initiators: []string{"iqn.2026-01.example:esx"}}}
	want.StateVersion.Share = 2
	a := &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}
	if *writeGolden {
		modeltest.Describe(t, a, want)
		saveFixture(t, file, a.Store.(*storetest.MemoryStore))
	}
	if e, err := inventory.Find(t.Context(), storetest.LoadFixture(t, file), nil, "vol0"); err != nil || !reflect.DeepEqual(e.Description, want) {
		t.Errorf("got %+v, %v; want %+v", e, err, want)
	}
}

func TestUnwrittenVolumeIsRestoredAsZeroes(t *testing.T) {
	a, d := &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}, modeltest.Described()
	all := func(record.Seq, int64) bool { return true }
	modeltest.Describe(t, a, d)
	if _, err := restore.NewPlan(t.Context(), a, all); !errors.Is(err, restore.ErrNoPoint) {
		t.Errorf("a written volume without a base: got %v, want ErrNoPoint", err)
	}
	d.Unwritten = true
	modeltest.Describe(t, a, d)
	if p, err := restore.NewPlan(t.Context(), a, all); !bytes.Equal(modeltest.Restored(t, p, err), make([]byte, d.Size)) {
		t.Error("the volume does not hold zeroes")
	}
}

func TestBadDescriptionIsNamed(t *testing.T) {
	id := `"volume":"` + modeltest.VolumeID.String() + `"`
	key := archive.Key(bytes.Repeat([]byte{1}, archive.KeyBytes))
	for _, c := range []struct {
		content, cause string
		key            archive.Key
		replaced       bool
	}{
		{`{"version":1,`, "malformed: unexpected end", nil, true},
		{`{"version":1,` + id + `,"name":"../x","size_bytes":512}`, "is not a volume's name", nil, true},
		{`{"version":1,` + id + `,"name":"x","size_bytes":-1}`, "cannot have -1 bytes", nil, true},
		{`{"version":1,` + id + `,"name":"x","size_bytes":512,"snapshots":[{"name":"a b"}]}`, `snapshot "a b"`, nil, true},
		{`{"version":1,"name":"x","size_bytes":512}`, "it describes volume", nil, true},
		{strings.Repeat(" ", 2*archive.DescriptionBytes), "it has more than", nil, true},
		{`{"version":2,"name":[]}`, "use a newer one", nil, false},
		{`{}`, "no key is given", key, false},
	} {
		a := &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}
		name := a.DescriptionName()
		if err := a.Store.Put(t.Context(), name, c.key.Seal(archive.KindDescription, name, record.CodecNone, []byte(c.content), len(c.content)), false); err != nil {
			t.Fatal(err)
		}
		if _, err := inventory.Find(t.Context(), a.Store, nil, "x"); err == nil || !strings.Contains(err.Error(), c.cause) {
			t.Errorf("%.60s: got %v, want %q", c.content, err, c.cause)
		}
		if _, err := a.Describe(t.Context(), func(*archive.Description) *archive.Description { return new(modeltest.Described()) }); (err == nil) != c.replaced {
			t.Errorf("%.60s: replacing it: %v", c.content, err)
		}
	}
	d := modeltest.Described()
	d.Options["label"] = strings.Repeat("x", archive.DescriptionBytes)
	m := storetest.NewMemoryStore()
	if _, err := (&archive.Archive{Store: m, Volume: modeltest.VolumeID}).Describe(t.Context(), func(*archive.Description) *archive.Description { return &d }); err == nil || len(m.Objects) > 0 {
		t.Errorf("an oversized description: %v, and %d objects are stored", err, len(m.Objects))
	}
}

// Every later version must read the archive in testdata/arrivals1.txt.
func TestNewVolumesOfVersion1AreRead(t *testing.T) {
	const file = "testdata/arrivals1.txt"
	ctx, a := t.Context(), &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}
	if *writeGolden {
		if err := archive.Announce(ctx, a.Store, modeltest.Noon, []record.VolumeID{modeltest.VolumeID, modeltest.Ancestor}); err != nil {
			t.Fatal(err)
		}
		saveFixture(t, file, a.Store.(*storetest.MemoryStore))
	}
	a.Store = storetest.LoadFixture(t, file)
	modeltest.Describe(t, a, modeltest.Described()) // the other volume has no description
	for _, now := range []time.Time{modeltest.Noon.Add(-archive.NewVolumesPeriod), modeltest.Noon, modeltest.Noon.Add(archive.NewVolumesPeriod)} {
		if got, err := archive.UnlistedVolumes(ctx, a.Store, now, nil); err != nil || len(got) != 1 || got[0] != modeltest.VolumeID.String() {
			t.Errorf("at %v: got %v, %v; want the described volume", now, got, err)
		}
	}
	if got, err := archive.UnlistedVolumes(ctx, a.Store, modeltest.Noon, map[string]bool{modeltest.VolumeID.String(): true}); err != nil || got != nil {
		t.Errorf("a listed volume: got %v, %v", got, err)
	}
}

func TestDamagedNewVolumesAreReplaced(t *testing.T) {
	for _, size := range []int{7, 2 * archive.NewVolumesBytes} {
		ctx, s, want := t.Context(), storetest.NewMemoryStore(), []record.VolumeID{modeltest.Ancestor, modeltest.VolumeID}
		err := errors.Join(s.Put(ctx, archive.NewVolumesName(modeltest.Noon), make([]byte, size), false), archive.Announce(ctx, s, modeltest.Noon, want[:1]), archive.Announce(ctx, s, modeltest.Noon, want))
		if got, _, unread := archive.LoadNewVolumes(ctx, s, archive.NewVolumesName(modeltest.Noon)); err != nil || unread != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%d bytes: got %v, %v, %v; want %v", size, got, err, unread, want)
		}
	}
}

func TestDescriptionOfALaterReleaseHidesOnlyItsVolume(t *testing.T) {
	ctx, store := t.Context(), storetest.NewMemoryStore()
	removed, other, newer := &archive.Archive{Store: store, Volume: modeltest.VolumeID}, &archive.Archive{Store: store, Volume: modeltest.Ancestor}, &archive.Archive{Store: store, Volume: record.VolumeID{9}}
	modeltest.Small(t, removed)
	modeltest.Describe(t, removed, archive.Description{Name: "vol0", Size: 1024, Removed: modeltest.Noon})
	modeltest.Describe(t, other, archive.Description{Name: "other", Size: 1024})
	content, name := fmt.Appendf(nil, `{"version":%d}`, archive.DescriptionVersion+1), newer.DescriptionName()
	if err := store.Put(ctx, name, newer.Key.Seal(archive.KindDescription, name, record.CodecNone, content, len(content)), false); err != nil {
		t.Fatal(err)
	}
	c, err := inventory.ReadCatalog(ctx, store, nil)
	if err != nil || len(c.Entries) != 2 || !errors.Is(c.Damage, archive.ErrVersion) {
		t.Fatalf("got %+v, %v", c, err)
	}
	if _, err := c.Resolve(terms.Query{Name: "vol0"}); !errors.Is(err, archive.ErrVersion) {
		t.Errorf("a name that the unreadable volume may have now: got %v", err)
	}
	if _, err := c.Resolve(terms.Query{Name: modeltest.VolumeID.String()}); err != nil {
		t.Errorf("an id: %v", err)
	}
	if err := retention.CheckVersions(ctx, c, removed); !errors.Is(err, archive.ErrVersion) {
		t.Errorf("deleting backups that the unreadable volume may need: got %v", err)
	}
}

func TestTemplatesOfADescriptionAreRead(t *testing.T) {
	const stored = `{"templates":[{"snapshot":"v12","time":"2026-01-01T00:00:00Z","projects":["00000000000000a1"]}],"order":{"templates":2}}`
	want := []archive.Template{{Snapshot: "v12", Time: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), Projects: []string{"00000000000000a1"}}}
	var d archive.Description
	if err := json.Unmarshal([]byte(stored), &d); err != nil || !reflect.DeepEqual(d.Templates, want) || d.StateVersion.Templates != 2 {
		t.Errorf("got %+v, %v", d, err)
	}
}

func TestStandInOfRelease060IsNoPartOfTheHistory(t *testing.T) {
	a := &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}
	origin := terms.Origin{Volume: modeltest.Ancestor, Number: 7}
	modeltest.Describe(t, a, archive.Description{Name: "twin", Size: 1024,
		SameAs: &archive.SameAs{Origin: archive.SharedState{Volume: origin.Volume, Number: origin.Number}},
		Terms:  []terms.Event{{Cause: terms.Cloned, Time: modeltest.Noon, Origin: origin}, {Cause: terms.Restored, Time: modeltest.Noon, Origin: origin}}})
	if d, err := a.Description(t.Context()); err != nil || len(d.Terms) != 1 || d.Terms[0].Cause != terms.Cloned {
		t.Errorf("got %+v, %v; want only the cloning", d, err)
	}
}

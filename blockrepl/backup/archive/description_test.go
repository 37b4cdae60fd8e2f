package archive

import (
	"bytes"
	"errors"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	noon     = time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	ancestor = record.VolumeID{0xaa}
)

func described() Description {
	return Description{Version: 1, Volume: volumeID, Cluster: "lab", Name: "vol0", Size: 1024, Server: "a", Written: noon, Number: 3,
		Options: map[string]string{"label": "shop/orders", "shared": "yes"}, Created: noon.Add(-time.Hour), Removed: noon,
		Continues: &Origin{Volume: ancestor, Number: 7, Time: noon, Successor: true, Generation: 1},
		Snapshots: []Snapshot{{Name: "first", Number: 1, Time: noon, Size: 1024, Held: true}, {Name: "second", Number: 2, Time: noon, Size: 1024, Expires: noon}}}
}

func describe(t *testing.T, a *Archive, d Description) {
	t.Helper()
	if _, err := a.Describe(t.Context(), func(*Description) *Description { return &d }); err != nil {
		t.Fatal(err)
	}
}

func restored(t *testing.T, p *Plan, err error) []byte {
	t.Helper()
	m := new(memory)
	if err == nil {
		_, err = p.Restore(t.Context(), m, func(int) {})
	}
	if err != nil {
		t.Fatal(err)
	}
	return m.b
}

// Every later version must read the archive in testdata/described1.txt.
func TestDescriptionOfVersion1IsRead(t *testing.T) {
	const file = "testdata/described1.txt"
	ctx, want, volumeHeartbeat := t.Context(), described(), VolumeHeartbeat{Time: noon, Number: 3, Server: "a"}
	a := &Archive{Store: newMemoryStore(), Key: bytes.Repeat([]byte{1}, KeyBytes), Volume: volumeID}
	if *writeGolden {
		small(t, a)
		describe(t, a, want)
		base, err := a.CopyChunks(ctx, still("first"), CopyOptions{Version1: true})
		if err != nil {
			t.Fatal(err)
		}
		base.Name, base.BaseName = "vol0", want.Snapshots[0].baseName()
		if err := errors.Join(a.PutBase(ctx, base), a.PutVolumeHeartbeat(ctx, volumeHeartbeat, time.Time{})); err != nil {
			t.Fatal(err)
		}
		saveFixture(t, file, a.Store.(*memoryStore))
	}
	a.Store = loadFixture(t, file)
	if e, err := Find(ctx, a.Store, a.Key, "vol0", record.VolumeID{}); err != nil || !reflect.DeepEqual(e.Description, want) {
		t.Errorf("got %+v, %v; want %+v", e, err, want)
	}
	if got, err := a.VolumeHeartbeat(ctx); err != nil || got != volumeHeartbeat {
		t.Errorf("pulse: got %v, %v; want %v", got, err, volumeHeartbeat)
	}
	if list, err := Successors(ctx, a.Store, a.Key); err != nil || len(list) != 1 || list[0].Volume != volumeID || list[0].Family() != ancestor {
		t.Errorf("successors: got %v, %v; want the volume", list, err)
	}
	for i, content := range []string{"first", strings.Repeat("old.", 128)} {
		p, err := a.PlanSnapshot(ctx, want.Snapshots[i])
		if got := bytes.TrimRight(restored(t, p, err), "\x00"); string(got) != content {
			t.Errorf("snapshot %d holds %q, want %q", i, got, content)
		}
	}
}

// Every later version must read the project in testdata/project1.txt.
func TestProjectOfADescriptionIsRead(t *testing.T) {
	const file = "testdata/project1.txt"
	want := described()
	want.ProjectID = "00000000000000a1"
	want.Project = "shop"
	want.StateVersion.Projects = 3
	a := &Archive{Store: newMemoryStore(), Volume: volumeID}
	if *writeGolden {
		describe(t, a, want)
		saveFixture(t, file, a.Store.(*memoryStore))
	}
	if e, err := Find(t.Context(), loadFixture(t, file), nil, "vol0", record.VolumeID{}); err != nil || !reflect.DeepEqual(e.Description, want) {
		t.Errorf("got %+v, %v; want %+v", e, err, want)
	}
}

// Every later version must read the share in testdata/share1.txt.
func TestShareOfADescriptionIsRead(t *testing.T) {
	const file = "testdata/share1.txt"
	want := described()
	want.Share = &client.Share{Volume: "vol0", VolumeID: volumeID.String(), Serial: "0123456789abcdef0123456789abcdef", Target: "iqn.2026-01.example:vol0", Authenticated: true,
		ShareSpec: client.ShareSpec{Kind: client.ShareISCSI, Address: netip.MustParsePrefix("10.0.0.201/24"), Initiators: []string{"iqn.2026-01.example:esx"}}}
	want.StateVersion.Share = 2
	a := &Archive{Store: newMemoryStore(), Volume: volumeID}
	if *writeGolden {
		describe(t, a, want)
		saveFixture(t, file, a.Store.(*memoryStore))
	}
	if e, err := Find(t.Context(), loadFixture(t, file), nil, "vol0", record.VolumeID{}); err != nil || !reflect.DeepEqual(e.Description, want) {
		t.Errorf("got %+v, %v; want %+v", e, err, want)
	}
}

func TestUnwrittenVolumeIsRestoredAsZeroes(t *testing.T) {
	a, d := &Archive{Store: newMemoryStore(), Volume: volumeID}, described()
	all := func(record.Seq, int64) bool { return true }
	describe(t, a, d)
	if _, err := a.Plan(t.Context(), all); !errors.Is(err, ErrNoPoint) {
		t.Errorf("a written volume without a base: got %v, want ErrNoPoint", err)
	}
	d.Unwritten = true
	describe(t, a, d)
	if p, err := a.Plan(t.Context(), all); !bytes.Equal(restored(t, p, err), make([]byte, d.Size)) {
		t.Error("the volume does not hold zeroes")
	}
}

func TestFindChoosesAmongNamesakes(t *testing.T) {
	entry := func(id byte, change func(*Entry)) *Entry {
		e := &Entry{Description: Description{Volume: record.VolumeID{id}, Name: "vol0", Written: noon}, Manifest: new(Manifest)}
		change(e)
		return e
	}
	plain := func(*Entry) {}
	continues := func(id byte, o Origin) func(*Entry) {
		o.Volume = record.VolumeID{id}
		return func(e *Entry) { e.Continues = &o }
	}
	for name, c := range map[string]struct {
		first, second func(*Entry)
		want          byte // 0 for ErrSeveral
	}{
		"unrelated":                  {plain, plain, 0},
		"one is empty":               {func(e *Entry) { e.Manifest, e.Unwritten = nil, true }, plain, 2},
		"one was removed":            {func(e *Entry) { e.Removed = noon }, plain, 2},
		"restored after the loss":    {plain, continues(1, Origin{Time: noon.Add(time.Hour)}), 2},
		"restored beside the living": {plain, continues(1, Origin{Time: noon.Add(-time.Hour)}), 0},
		"activated":                  {plain, continues(1, Origin{Successor: true, Generation: 1}), 2},
		"the way back":               {continues(2, Origin{Successor: true, Generation: 2}), continues(1, Origin{Successor: true, Generation: 1}), 1},
	} {
		e, err := NewCatalog(entry(1, c.first), entry(2, c.second)).Resolve(terms.Query{Name: "vol0"})
		if c.want == 0 && !errors.Is(err, terms.ErrSeveral) || c.want != 0 && (err != nil || e.Volume[0] != c.want) {
			t.Errorf("%s: got %+v, %v; want volume %d", name, e, err, c.want)
		}
	}
}

func TestBadDescriptionIsNamed(t *testing.T) {
	id := `"volume":"` + volumeID.String() + `"`
	key := Key(bytes.Repeat([]byte{1}, KeyBytes))
	for _, c := range []struct {
		content, cause string
		key            Key
		replaced       bool
	}{
		{`{"version":1,`, "malformed: unexpected end", nil, true},
		{`{"version":1,` + id + `,"name":"../x","size_bytes":512}`, "is not a volume's name", nil, true},
		{`{"version":1,` + id + `,"name":"x","size_bytes":-1}`, "cannot have -1 bytes", nil, true},
		{`{"version":1,` + id + `,"name":"x","size_bytes":512,"snapshots":[{"name":"a b"}]}`, `snapshot "a b"`, nil, true},
		{`{"version":1,"name":"x","size_bytes":512}`, "it describes volume", nil, true},
		{strings.Repeat(" ", 2*descriptionBytes), "it has more than", nil, true},
		{`{"version":2,"name":[]}`, "use a newer one", nil, false},
		{`{}`, "no key is given", key, false},
	} {
		a := &Archive{Store: newMemoryStore(), Volume: volumeID}
		name := a.descriptionName()
		if err := a.Store.Put(t.Context(), name, c.key.seal(kindDescription, name, record.CodecNone, []byte(c.content), len(c.content)), false); err != nil {
			t.Fatal(err)
		}
		if _, err := Find(t.Context(), a.Store, nil, "x", record.VolumeID{}); err == nil || !strings.Contains(err.Error(), c.cause) {
			t.Errorf("%.60s: got %v, want %q", c.content, err, c.cause)
		}
		if _, err := a.Describe(t.Context(), func(*Description) *Description { return new(described()) }); (err == nil) != c.replaced {
			t.Errorf("%.60s: replacing it: %v", c.content, err)
		}
	}
	d := described()
	d.Options["label"] = strings.Repeat("x", descriptionBytes)
	m := newMemoryStore()
	if _, err := (&Archive{Store: m, Volume: volumeID}).Describe(t.Context(), func(*Description) *Description { return &d }); err == nil || len(m.list) > 0 {
		t.Errorf("an oversized description: %v, and %d objects are stored", err, len(m.list))
	}
}

// Every later version must read the archive in testdata/arrivals1.txt.
func TestNewVolumesOfVersion1AreRead(t *testing.T) {
	const file = "testdata/arrivals1.txt"
	ctx, a := t.Context(), &Archive{Store: newMemoryStore(), Volume: volumeID}
	if *writeGolden {
		if err := Announce(ctx, a.Store, noon, []record.VolumeID{volumeID, ancestor}); err != nil {
			t.Fatal(err)
		}
		saveFixture(t, file, a.Store.(*memoryStore))
	}
	a.Store = loadFixture(t, file)
	describe(t, a, described()) // the other volume has no description
	for _, now := range []time.Time{noon.Add(-newVolumesPeriod), noon, noon.Add(newVolumesPeriod)} {
		if got, err := unlisted(ctx, a.Store, now, nil); err != nil || len(got) != 1 || got[0] != volumeID.String() {
			t.Errorf("at %v: got %v, %v; want the described volume", now, got, err)
		}
	}
	if got, err := unlisted(ctx, a.Store, noon, map[string]bool{volumeID.String(): true}); err != nil || got != nil {
		t.Errorf("a listed volume: got %v, %v", got, err)
	}
}

func TestDamagedNewVolumesAreReplaced(t *testing.T) {
	for _, size := range []int{7, 2 * newVolumesBytes} {
		ctx, s, want := t.Context(), newMemoryStore(), []record.VolumeID{ancestor, volumeID}
		err := errors.Join(s.Put(ctx, newVolumesName(noon), make([]byte, size), false), Announce(ctx, s, noon, want[:1]), Announce(ctx, s, noon, want))
		if got, _, unread := loadNewVolumes(ctx, s, newVolumesName(noon)); err != nil || unread != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%d bytes: got %v, %v, %v; want %v", size, got, err, unread, want)
		}
	}
}

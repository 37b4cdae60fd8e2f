package lvm

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// host imitates LVM and the device mapper for the group vg0. The real ones run in the kernel test
// TestRecipeImagesInAThinPool.
type host struct {
	t       *testing.T
	dir     string
	volumes map[string]*volume
	active  map[string]bool
	used    int64 // chunks of the pool's 1024
	changes []string
	// dies names a command at which the server dies: before it runs, or after.
	dies  string
	after bool
}

var errDied = errors.New("the server died")

func newHost(t *testing.T) *host {
	return &host{t: t, dir: t.TempDir(), active: map[string]bool{"vg0-thin": true},
		volumes: map[string]*volume{"thin": {Name: "thin", Type: "thin-pool", Zero: "1", Discards: "passdown"}}}
}

// start returns the Store of a server that has just started.
func (h *host) start(pool Name) *Store {
	s := New(pool, h.dir, "my lab", "a")
	s.run, s.mapper = h.run, h.mapper
	s.open = func(image.Options) (*image.Image, error) { return nil, nil }
	return s
}

func (h *host) run(args ...string) (out []byte, err error) {
	if args[0] == h.dies {
		if h.dies, err = "", errDied; !h.after {
			return nil, err
		}
	}
	option := func(name string) string { return args[slices.Index(args, name)+1] }
	lv := Name{"vg0", filepath.Base(args[len(args)-1])}
	switch args[0] {
	case "lvs":
		var list []*volume
		for _, v := range h.volumes {
			list = append(list, v)
		}
		out, _ = json.Marshal(map[string]any{"report": []any{map[string]any{"lv": list}}})
		return out, err
	case "lvcreate":
		lv.LV = option("--name")
		h.volumes[lv.LV] = &volume{Name: lv.LV, Type: "thin", Pool: "thin", Tags: option("--addtag"), Bytes: strings.TrimSuffix(option("--virtualsize"), "b")}
		if origin := h.volumes[filepath.Base(args[len(args)-1])]; !slices.Contains(args, "--thinpool") {
			h.volumes[lv.LV].Origin, h.volumes[lv.LV].Bytes = origin.Name, origin.Bytes
		}
		h.active[lv.mapped()] = true
	case "lvchange":
		h.active[lv.mapped()] = true
	case "lvextend":
		h.volumes[lv.LV].Bytes = strings.TrimSuffix(option("--size"), "b")
	case "lvremove":
		delete(h.volumes, lv.LV)
	}
	h.changes = append(h.changes, args[0])
	return nil, err
}

func (h *host) mapper(device string, table bool) (target, error) {
	switch {
	case !h.active[device]:
		return target{}, fs.ErrNotExist
	case device != "vg0-thin":
		return target{kind: "thin", params: "0 -"}, nil
	case table:
		return target{kind: "thin-pool", params: "254:0 254:1 128 0 0"}, nil
	}
	return target{kind: "thin-pool", params: fmt.Sprintf("1 100/1024 %d/1024 - rw discard_passdown queue_if_no_space - 256", h.used)}, nil
}

var thinPool = Name{"vg0", "thin"}

func (h *host) options() image.Options {
	return image.Options{Path: filepath.Join(h.dir, "db_tmeta.img"), Size: 1 << 20, Create: true}
}

func (h *host) open(s *Store, o image.Options) *volume {
	h.t.Helper()
	if !s.Manages(o.Path) {
		h.t.Fatalf("%s is not held", o.Path)
	}
	if _, pool, err := s.Open(o); err != nil || pool != thinPool {
		h.t.Fatalf("pool %s, %v", pool, err)
	}
	lv, _ := Linked(o.Path)
	return h.volumes[lv.LV]
}

func (h *host) wantChanges(want ...string) {
	h.t.Helper()
	if !slices.Equal(h.changes, want) {
		h.t.Errorf("lvm ran %v, want %v", h.changes, want)
	}
	h.changes = nil
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %q", err, text)
	}
}

func TestImageIsCreatedActivatedGrownAndRemoved(t *testing.T) {
	h := newHost(t)
	o := h.options()
	if v := h.open(h.start(thinPool), o); v.Tags != "blockrepl:my.lab:a" || !strings.HasPrefix(v.Name, "blockrepl-db.tmeta-") {
		t.Errorf("created %+v", v)
	}
	h.wantChanges("lvcreate")

	h.active = map[string]bool{"vg0-thin": true}
	o.Size, o.Grow = 2<<20, true
	s := h.start(Name{}) // the setting is gone, the link stays
	h.open(s, o)
	h.wantChanges("lvchange", "lvextend")
	if s.Manages(filepath.Join(h.dir, "new.img")) {
		t.Error("a new image would go to a pool")
	}
	for range 2 {
		if err := s.Discard(o.Path); err != nil {
			t.Fatal(err)
		}
	}
	h.wantChanges("lvremove")
}

func TestCrashAtCreationLeavesOneLogicalVolume(t *testing.T) {
	for _, after := range []bool{false, true} {
		h := newHost(t)
		h.dies, h.after = "lvcreate", after
		if _, _, err := h.start(thinPool).Open(h.options()); !errors.Is(err, errDied) {
			t.Fatal(err)
		}
		if _, notes := h.start(thinPool).Check(); len(notes) > 0 {
			t.Errorf("a logical volume has no link: %v", notes)
		}
		h.open(h.start(thinPool), h.options())
		h.wantChanges("lvcreate")
	}
}

func TestForeignLogicalVolumesAreLeftAlone(t *testing.T) {
	h := newHost(t)
	o := h.options()
	v := h.open(h.start(thinPool), o)
	h.changes, h.active[Name{"vg0", v.Name}.mapped()] = nil, false

	h.volumes["backup"] = &volume{Name: "backup", Type: "linear", Origin: v.Name}
	wantError(t, h.start(thinPool).Discard(o.Path), "has the snapshot backup")
	delete(h.volumes, "backup")

	v.Tags = "blockrepl:my.lab:ab"
	s := h.start(thinPool)
	_, _, err := s.Open(o)
	wantError(t, err, "leaves it alone")
	wantError(t, s.Discard(o.Path), "leaves it alone")
	wantError(t, s.extend(Name{"vg0", v.Name}, 1<<30), "leaves it alone")

	own, file := filepath.Join(h.dir, "own.img"), filepath.Join(h.dir, "file.img")
	if err := errors.Join(os.Symlink("/dev/vg0/db", own), os.WriteFile(file, []byte("data"), 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{own, file, filepath.Join(h.dir, "elsewhere", "db.img")} {
		if err := s.Discard(path); s.Manages(path) || err != nil {
			t.Errorf("%s: held %v, %v", path, s.Manages(path), err)
		}
	}
	h.wantChanges()
}

// An empty replacement would pass for the volume's data, so the operator must ask for it.
func TestLostLogicalVolumeIsReplacedOnlyOnRequest(t *testing.T) {
	h := newHost(t)
	o := h.options()
	delete(h.volumes, h.open(h.start(thinPool), o).Name)
	o.OnCreate = func(empty bool) error {
		if !empty {
			return fs.ErrNotExist
		}
		return nil
	}
	_, _, err := h.start(thinPool).Open(o)
	wantError(t, err, "rm "+o.Path+" && touch "+o.Path)
	problems, _ := h.start(thinPool).Check()
	wantError(t, errors.Join(problems...), "is missing")
	h.wantChanges("lvcreate")

	if err := errors.Join(os.Remove(o.Path), os.WriteFile(o.Path, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	h.open(h.start(thinPool), o)
	if err := os.Remove(o.Path); err != nil {
		t.Fatal(err)
	}
	if problems, notes := h.start(thinPool).Check(); len(problems) != 0 || len(notes) != 1 {
		t.Errorf("problems %v and notes %v, want a note on the logical volume without a link", problems, notes)
	}
}

func TestUnsuitablePoolsAreRefused(t *testing.T) {
	for text, spoil := range map[string]func(*volume){
		"there is no thin pool vg0/thin": func(v *volume) { v.Type = "linear" },
		"lvchange --zero y vg0/thin":     func(v *volume) { v.Zero = "0" },
		"ignores discards":               func(v *volume) { v.Discards = "ignore" },
	} {
		h := newHost(t)
		spoil(h.volumes["thin"])
		h.used = 1024 // parsePool finds no free space in such a pool
		_, _, err := h.start(thinPool).Open(h.options())
		wantError(t, err, text)
		wantError(t, h.start(thinPool).CheckPool(), text)
		if h.wantChanges(); !h.start(thinPool).Manages(h.options().Path) {
			t.Error("a file was made instead")
		}
	}
}

func TestImagesShareTheFreeSpaceOfTheirPool(t *testing.T) {
	const mib = 1 << 20
	h := newHost(t)
	s := h.start(thinPool)
	a, b := &device{s: s, pool: s.poolOf(thinPool)}, &device{s: s, pool: s.poolOf(thinPool)}
	reserve := func(d *device, n int64, want bool) {
		t.Helper()
		if ok, _ := d.Reserve(n); ok != want {
			t.Errorf("reserve %d MiB: %v", n/mib, ok)
		}
	}
	reserve(a, 40*mib, true)
	reserve(b, 20*mib, false) // of 64 MiB, 8 stay free
	h.used = 30 * mib / (64 << 10)
	a.Release(40 * mib)
	reserve(b, 27*mib, false)
	reserve(b, 26*mib, true)
}

func TestParsePool(t *testing.T) {
	const table, rest = "254:0 254:1 128 0 0", " discard_passdown queue_if_no_space - 1024"
	for _, c := range []struct {
		table, status string
		free          int64 // chunks; -1: an error
	}{
		{table, "3 110/1024 96/4096 - rw" + rest, 4000},
		{table, "3 950/1024 96/4096 - rw" + rest, 10 * mappingsPerBlock},
		{table, "3 1000/1024 96/4096 - rw" + rest, 0},
		{table, "3 110/1024 4096/4096 - out_of_data_space" + rest, 0},
		{table, "3 110/1024 96/4096 - ro" + rest, 0},
		{table, "3 110/1024 96/4096 - rw discard_passdown queue_if_no_space needs_check 1024", 0},
		{"254:0 254:1 128 0 1 skip_block_zeroing", "3 110/1024 96/4096 - rw" + rest, 0},
		{table, "Fail", 0},
		{table, "3 110", -1},
		{"254:0", "Fail", -1},
	} {
		got, err := parsePool(target{kind: "thin-pool", params: c.status}, target{kind: "thin-pool", params: c.table})
		if (err != nil) != (c.free < 0) || err == nil && got.free != c.free*(64<<10) {
			t.Errorf("%+v: %+v, %v", c, got, err)
		}
	}
}

func TestParse(t *testing.T) {
	for setting, want := range map[string]Name{"": {}, "file:": {}, "lvm:vg-0/thin_1": {"vg-0", "thin_1"}} {
		if got, err := Parse(setting); got != want || err != nil {
			t.Errorf("%q: %v, %v", setting, got, err)
		}
	}
	for _, setting := range []string{"vg0/thin", "lvm:", "lvm:vg0", "lvm:vg0/a/b", "lvm:--help/thin", "lvm:../thin", "lvm:vg0/th in", "file:/srv"} {
		_, err := Parse(setting)
		wantError(t, err, "want file: or lvm:GROUP/POOL")
	}
}

func TestAllocationOfAThinVolume(t *testing.T) {
	for status, want := range map[string][2]int64{"0 -": {0, 0}, "384 767": {192 << 10, 384 << 10}, "384 -": {-1}, "Fail": {-1}, "-": {-1}} {
		s := &Store{mapper: func(string, bool) (target, error) { return target{kind: "thin", params: status}, nil }}
		bytes, end, err := s.allocation(Name{"vg0", "db"})
		if (err != nil) != (want[0] < 0) || err == nil && [2]int64{bytes, end} != want {
			t.Errorf("status %q: %d bytes up to %d, %v; want %v", status, bytes, end, err, want)
		}
	}
}

// Bug: the operator emptied the path while lvs ran. The logical volume was made without its link, and then another.
func TestLinkThatIsReplacedDuringAnOpenIsRestored(t *testing.T) {
	h := newHost(t)
	o := h.options()
	delete(h.volumes, h.open(h.start(thinPool), o).Name)
	s := h.start(thinPool)
	s.run = func(args ...string) ([]byte, error) {
		s.run = h.run
		if err := errors.Join(os.Remove(o.Path), os.WriteFile(o.Path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		return h.run(args...)
	}
	if h.open(s, o) == nil || len(h.volumes) != 2 {
		t.Errorf("the path leads to no logical volume, or there are too many: %v", h.volumes)
	}
}

func TestThinCopyIsAnImageOfItsOwn(t *testing.T) {
	h := newHost(t)
	s, o := h.start(thinPool), h.options()
	origin := h.open(s, o)
	if !s.CanThinCopy(o.Path) || h.start(Name{"vg0", "other"}).CanThinCopy(o.Path) {
		t.Error("a snapshot must be in the pool for new images")
	}
	from := o.Path
	o.Path, o.Create = filepath.Join(h.dir, "copy.img~1234.draft"), false
	if err := s.ThinCopy(from, o.Path); err != nil {
		t.Fatal(err)
	}
	if err := s.Discard(from); err != nil {
		t.Fatal(err)
	}
	if v := h.open(s, o); v.Origin != origin.Name || !strings.HasPrefix(v.Name, "blockrepl-copy-") {
		t.Errorf("the snapshot is %+v", v)
	}
}

package objstore_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
)

func TestStoresKeepTheirObjects(t *testing.T) {
	stores := storetest.Buckets()
	stores["file"] = func(t *testing.T) string { return "file://" + t.TempDir() }
	for name, address := range stores {
		t.Run(name, func(t *testing.T) {
			s, ctx := storetest.Open(t, address(t)), t.Context()
			if _, err := s.Get(ctx, "volumes/v/b", 100); !errors.Is(err, objstore.ErrMissing) {
				t.Errorf("get what is not there: %v, want ErrMissing", err)
			}
			if err := s.Delete(ctx, "volumes/v/b"); err != nil {
				t.Errorf("delete what is not there: %v", err)
			}
			for _, o := range []struct {
				name, content string
				once          bool
				want          error
			}{
				{"volumes/v/b", "one", true, nil}, {"volumes/v/b", "two", true, objstore.ErrExists}, {"volumes/v/a", "one", false, nil},
				{"volumes/v/a", "three", false, nil}, {"volumes/v/deep/c", "one", true, nil}, {"volumes/w", "two", true, nil},
			} {
				if err := s.Put(ctx, o.name, []byte(o.content), o.once); !errors.Is(err, o.want) {
					t.Errorf("put %s %q: %v, want %v", o.name, o.content, err, o.want)
				}
			}
			tag, err := s.Swap(ctx, "heads/v", []byte("1"), "")
			if err != nil || tag == "" {
				t.Errorf("swap of nothing: %q %v", tag, err)
			}
			if _, err := s.Swap(ctx, "heads/v", []byte("0"), ""); !errors.Is(err, objstore.ErrExists) {
				t.Errorf("swap of nothing, with something there: %v, want ErrExists", err)
			}
			b, read, err := s.Load(ctx, "heads/v", 5)
			if err != nil || string(b) != "1" || read != tag {
				t.Errorf("load: %q %q %v, want 1 with the tag %q", b, read, err, tag)
			}
			if _, err := s.Swap(ctx, "heads/v", []byte("2"), tag); err != nil {
				t.Errorf("swap: %v", err)
			}
			if _, err := s.Swap(ctx, "heads/v", []byte("3"), tag); !errors.Is(err, objstore.ErrExists) {
				t.Errorf("swap of what was replaced: %v, want ErrExists", err)
			}
			var names []string
			if err := s.List(ctx, "volumes/v", "a", func(o objstore.Object) error {
				names = append(names, o.Name)
				return nil
			}); err != nil || !slices.Equal(names, []string{"b"}) {
				t.Errorf("list after a: %v %v, want b", names, err)
			}
			names = nil
			if err := s.List(ctx, "volumes/v", "", func(o objstore.Object) error {
				names = append(names, o.Name)
				if o.Time.IsZero() || o.Bytes == 0 {
					t.Errorf("%+v: time or size is missing", o)
				}
				return nil
			}); err != nil || !slices.Equal(names, []string{"a", "b"}) {
				t.Errorf("list: %v %v, want a and b", names, err)
			}
			enough := errors.New("enough")
			if err := s.List(ctx, "volumes/v", "", func(objstore.Object) error { return enough }); !errors.Is(err, enough) {
				t.Errorf("list that is ended: %v", err)
			}
			for name, want := range map[string]string{"volumes/v/b": "one", "volumes/v/a": "three", "volumes/w": "two"} {
				if b, err := s.Get(ctx, name, 5); err != nil || string(b) != want {
					t.Errorf("get %s: %q %v, want %q", name, b, err, want)
				}
			}
			if _, err := s.Get(ctx, "volumes/v/a", 4); !errors.Is(err, objstore.ErrCorrupt) {
				t.Errorf("get what is too large: %v", err)
			}
			if err := s.Delete(ctx, "volumes/v/a"); err != nil {
				t.Error(err)
			}
			if _, err := s.Get(ctx, "volumes/v/a", 100); !errors.Is(err, objstore.ErrMissing) {
				t.Errorf("get what was deleted: %v", err)
			}
		})
	}
}

func TestMissingDirectoryGetsNoArchive(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "mounted-later")
	s := storetest.Open(t, "file://"+dir)
	if err := s.Put(t.Context(), "heads/x", []byte("x"), false); err == nil {
		t.Error("an object was stored below a directory that does not exist")
	}
	if _, err := s.Get(t.Context(), "heads/x", 10); err == nil || errors.Is(err, objstore.ErrMissing) {
		t.Errorf("get: %v, want the missing directory and not the missing object", err)
	}
	if err := s.List(t.Context(), "heads", "", nil); err == nil {
		t.Error("a directory that does not exist was listed")
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("the directory was made")
	}
}

// Servers with different user IDs can share a directory that is writable by all of them.
func TestDirectoryPermissionsApplyBelowIt(t *testing.T) {
	for root, want := range map[os.FileMode][2]os.FileMode{
		0o755:                 {0o750, 0o640},
		0o770:                 {0o770, 0o660},
		0o770 | os.ModeSetgid: {0o770 | os.ModeSetgid, 0o660},
		0o777:                 {0o777, 0o666},
		0o777 | os.ModeSticky: {0o770, 0o660},
	} {
		dir := t.TempDir()
		if err := os.Chmod(dir, root); err != nil {
			t.Fatal(err)
		}
		s, err := objstore.Open("file://" + dir)
		if err == nil {
			err = s.Put(t.Context(), "a/b/c", nil, true)
		}
		if err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]os.FileMode{"a": want[0], "a/b": want[0], "a/b/c": want[1]} {
			st, err := os.Stat(filepath.Join(dir, name))
			if err != nil || st.Mode()&^os.ModeDir != want {
				t.Errorf("below a directory of mode %v %s has %v, %v; want %v", root, name, st.Mode(), err, want)
			}
		}
	}
}

func TestInvalidAddressesAreRefused(t *testing.T) {
	for address, says := range map[string]string{
		"backups":                              "file:///path",
		"file://host/path":                     "file:///path",
		"http://10.0.0.1/x":                    "s3://bucket",
		"s3:///prefix":                         "bucket is missing",
		"s3://id:sesame@bucket/x":              "no place for secrets",
		"s3://bucket/x?endpoint=10.0.0.1":      "https://host:port",
		"s3://bucket/x?endpont=http://h":       "unknown option",
		"s3://bucket/x?endpoint=http://a:b@h/": "https://host:port",
		"s3://bucket/x?endpoint=http://h#1":    "https://host:port",
		"s3://bucket/x?credentials=/a;b":       "%3B",
		"s3://bucket/x?credentials=/a&b":       "%26",
		"s3://bucket/x?region=a&region=b":      "twice",
		"s3://bucket/x?profile=a":              "credentials=FILE",
		"s3://id:sesame@bucket/100%":           "%25",
		"file:///backup/100%":                  "%25",
		"file:///backup/why?":                  "%3F",
	} {
		_, err := objstore.Open(address)
		if err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("open %q: %v, want %q", address, err, says)
		}
		if err != nil && strings.Contains(err.Error(), "sesame") {
			t.Errorf("the error reveals the secret: %v", err)
		}
	}
}

// A prune under sudo must leave nothing that the servers cannot read.
func TestRootCreatesObjectsForTheDirectorysOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const owner = 54321
	dir := t.TempDir()
	if err := os.Chown(dir, owner, owner); err != nil {
		t.Fatal(err)
	}
	s, err := objstore.Open("file://" + dir)
	if err == nil {
		err = s.Put(t.Context(), "a/b/c", nil, true)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"a", "a/b", "a/b/c"} {
		var st syscall.Stat_t
		if err := syscall.Stat(filepath.Join(dir, name), &st); err != nil || st.Uid != owner || st.Gid != owner {
			t.Errorf("%s belongs to %d:%d, %v", name, st.Uid, st.Gid, err)
		}
	}
}

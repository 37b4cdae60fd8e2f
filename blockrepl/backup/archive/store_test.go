package archive

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// s3Server serves a bucket in this process and returns its URL.
func s3Server(t *testing.T) string {
	return quirkyServer(t, func(http.ResponseWriter, *http.Request) bool { return false })
}

// quirk sees each request before the store does. It may change the request, or answer it and return true.
type quirk func(w http.ResponseWriter, r *http.Request) (answered bool)

// quirkyServer is like s3Server, for a store that differs from Amazon's.
func quirkyServer(t *testing.T, q quirk) string {
	t.Helper()
	backend := s3mem.New()
	if err := backend.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	fake := gofakes3.New(backend).Server()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !q(w, r) {
			fake.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(s.Close)
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	return "s3://backups/block/repl?endpoint=" + s.URL
}

func open(t *testing.T, address string) Store {
	t.Helper()
	s, err := Open(address)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestStoresKeepTheirObjects(t *testing.T) {
	stores := buckets()
	stores["file"] = func(t *testing.T) string { return "file://" + t.TempDir() }
	for name, address := range stores {
		t.Run(name, func(t *testing.T) {
			s, ctx := open(t, address(t)), t.Context()
			if _, err := s.Get(ctx, "volumes/v/b", 100); !errors.Is(err, ErrMissing) {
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
				{"volumes/v/b", "one", true, nil}, {"volumes/v/b", "two", true, ErrExists}, {"volumes/v/a", "one", false, nil},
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
			if _, err := s.Swap(ctx, "heads/v", []byte("0"), ""); !errors.Is(err, ErrExists) {
				t.Errorf("swap of nothing, with something there: %v, want ErrExists", err)
			}
			b, read, err := s.Load(ctx, "heads/v", 5)
			if err != nil || string(b) != "1" || read != tag {
				t.Errorf("load: %q %q %v, want 1 with the tag %q", b, read, err, tag)
			}
			if _, err := s.Swap(ctx, "heads/v", []byte("2"), tag); err != nil {
				t.Errorf("swap: %v", err)
			}
			if _, err := s.Swap(ctx, "heads/v", []byte("3"), tag); !errors.Is(err, ErrExists) {
				t.Errorf("swap of what was replaced: %v, want ErrExists", err)
			}
			var names []string
			if err := s.List(ctx, "volumes/v", "a", func(o Object) error {
				names = append(names, o.Name)
				return nil
			}); err != nil || !slices.Equal(names, []string{"b"}) {
				t.Errorf("list after a: %v %v, want b", names, err)
			}
			names = nil
			if err := s.List(ctx, "volumes/v", "", func(o Object) error {
				names = append(names, o.Name)
				if o.Time.IsZero() || o.Bytes == 0 {
					t.Errorf("%+v: time or size is missing", o)
				}
				return nil
			}); err != nil || !slices.Equal(names, []string{"a", "b"}) {
				t.Errorf("list: %v %v, want a and b", names, err)
			}
			enough := errors.New("enough")
			if err := s.List(ctx, "volumes/v", "", func(Object) error { return enough }); !errors.Is(err, enough) {
				t.Errorf("list that is ended: %v", err)
			}
			for name, want := range map[string]string{"volumes/v/b": "one", "volumes/v/a": "three", "volumes/w": "two"} {
				if b, err := s.Get(ctx, name, 5); err != nil || string(b) != want {
					t.Errorf("get %s: %q %v, want %q", name, b, err, want)
				}
			}
			if _, err := s.Get(ctx, "volumes/v/a", 4); !errors.Is(err, ErrCorrupt) {
				t.Errorf("get what is too large: %v", err)
			}
			if err := s.Delete(ctx, "volumes/v/a"); err != nil {
				t.Error(err)
			}
			if _, err := s.Get(ctx, "volumes/v/a", 100); !errors.Is(err, ErrMissing) {
				t.Errorf("get what was deleted: %v", err)
			}
		})
	}
}

func TestVolumeIsRestoredFromABucket(t *testing.T) {
	key := Key(bytes.Repeat([]byte{3}, KeyBytes))
	for name, address := range buckets() {
		for kind, key := range map[string]Key{"plain": nil, "encrypted": key} {
			t.Run(name+" "+kind, func(t *testing.T) {
				w := newWorld(t, 12, key, open(t, address(t)))
				for range 200 {
					w.write()
				}
				w.base()
				for range 20 {
					w.write()
				}
				w.base()
				w.upload()
				if w.check() == 0 {
					t.Error("nothing was restored")
				}
			})
		}
	}
}

func TestMissingDirectoryGetsNoArchive(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "mounted-later")
	s := open(t, "file://"+dir)
	if err := s.Put(t.Context(), "heads/x", []byte("x"), false); err == nil {
		t.Error("an object was stored below a directory that does not exist")
	}
	if _, err := s.Get(t.Context(), "heads/x", 10); err == nil || errors.Is(err, ErrMissing) {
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
		s, err := Open("file://" + dir)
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
		_, err := Open(address)
		if err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("open %q: %v, want %q", address, err, says)
		}
		if err != nil && strings.Contains(err.Error(), "sesame") {
			t.Errorf("the error reveals the secret: %v", err)
		}
	}
}

func TestSecretsComeFromAFileOrTheEnvironment(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	if _, err := (&secrets{}).Retrieve(); err == nil || !strings.Contains(err.Error(), "AWS_ACCESS_KEY_ID") {
		t.Errorf("no credentials: %v, want what is missing", err)
	}
	file := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(file, []byte("[default]\naws_access_key_id = me\naws_secret_access_key=a=b\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if v, err := (&secrets{path: file}).Retrieve(); err != nil || v.AccessKeyID != "me" || v.SecretAccessKey != "a=b" {
		t.Errorf("credentials of the file: %v %v", v, err)
	}
}

func TestObjectsAreReadIntactOrRefused(t *testing.T) {
	key, other := Key(bytes.Repeat([]byte{1}, KeyBytes)), Key(bytes.Repeat([]byte{2}, KeyBytes))
	content := []byte("what the volume held")
	for _, k := range []Key{nil, key} {
		b := k.seal(kindChunk, "a", 0, content, len(content))
		if got, err := k.open(kindChunk, "a", b, 100); err != nil || !bytes.Equal(got, content) {
			t.Errorf("read: %q %v", got, err)
		}
		if bytes.Contains(b, content) != (k == nil) {
			t.Errorf("key %v: the object holds the content as it is, or does not", k)
		}
		for i := range b {
			bad := bytes.Clone(b)
			bad[i] ^= 1
			if _, err := k.open(kindChunk, "a", bad, 100); err == nil {
				t.Fatalf("key %v: byte %d was changed, and nobody noticed", k, i)
			}
		}
		for n := range b {
			if _, err := k.open(kindChunk, "a", b[:n], 100); err == nil {
				t.Fatalf("%d of %d bytes were read as an object", n, len(b))
			}
		}
		if _, err := k.open(kindManifest, "a", b, 100); !errors.Is(err, ErrCorrupt) {
			t.Errorf("a chunk was read as a head: %v", err)
		}
		if _, err := k.open(kindChunk, "a", b, 10); !errors.Is(err, ErrCorrupt) {
			t.Errorf("an object above the bound was read: %v", err)
		}
		if _, err := other.open(kindChunk, "a", b, 100); !errors.Is(err, ErrKey) {
			t.Errorf("read with another key: %v", err)
		}
	}
	b := key.seal(kindChunk, "a", 0, content, len(content))
	if _, err := key.open(kindChunk, "b", b, 100); !errors.Is(err, ErrKey) {
		t.Errorf("an encrypted object was taken for another one: %v", err)
	}
	if _, err := Key(nil).open(kindChunk, "a", b, 100); !errors.Is(err, ErrKey) {
		t.Errorf("read without the key: %v", err)
	}
	if c := key.seal(kindChunk, "a", 0, content, len(content)); bytes.Equal(b[frameHeader:], c[frameHeader:]) {
		t.Error("the same content was encrypted alike twice")
	}
}

// Another server's lock holds until it expires, and at most one of two concurrent servers wins.
func TestOneServerAtATimeMakesABase(t *testing.T) {
	a := &Archive{Store: newMemoryStore(), Volume: volumeID}
	ctx := context.Background()
	if _, err := a.Lock(ctx, "a"); err != nil {
		t.Fatal(err)
	}
	if _, err := a.Lock(ctx, "b"); !errors.Is(err, ErrLocked) {
		t.Errorf("b beside a: %v, want ErrLocked", err)
	}
	if again, err := a.Lock(ctx, "a"); err != nil {
		t.Errorf("a, which started again: %v", err)
	} else if err := again.Release(ctx); err != nil {
		t.Error(err)
	}
	b, err := a.Lock(ctx, "b")
	if err != nil {
		t.Fatalf("b after a: %v", err)
	}
	m := a.Store.(*memoryStore)
	m.time[b.path()] = m.time[b.path()].Add(-lockFor)
	if _, err := a.Lock(ctx, "c"); err != nil {
		t.Errorf("c after b, which had died: %v", err)
	}
	if err := b.Renew(ctx); err != nil {
		t.Error(err)
	}
	b.renewed = b.renewed.Add(-lockLate - 1)
	if err := b.Renew(ctx); !errors.Is(err, ErrLocked) {
		t.Errorf("b, which slept, beside c: %v, want ErrLocked", err)
	}
	// Servers before 0.2.0 rarely renew their locks and state no duration.
	m = newMemoryStore()
	a.Store = m
	old, err := a.sealJSON(kindLock, join(a.dir(locksDir), "a"), lockJSON{Server: "a"})
	if err == nil {
		err = m.Put(ctx, join(a.dir(locksDir), "a"), old, false)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, age := range []time.Duration{0, lockFor, lockLong - time.Minute} {
		m.time[join(a.dir(locksDir), "a")] = time.Now().Add(-age)
		if _, err := a.Lock(ctx, "b"); !errors.Is(err, ErrLocked) {
			t.Errorf("b beside an old a that was heard %v ago: %v, want ErrLocked", age, err)
		}
	}
	m.time[join(a.dir(locksDir), "a")] = time.Now().Add(-lockLong)
	if _, err := a.Lock(ctx, "b"); err != nil {
		t.Errorf("b long after an old a had died: %v", err)
	}
}

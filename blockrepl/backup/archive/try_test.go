package archive

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"testing"
)

// othersFiles denies writes to the volumes' directories.
type othersFiles struct{ Store }

func (s othersFiles) Put(ctx context.Context, name string, b []byte, once bool) error {
	if strings.HasPrefix(name, volumesDir+"/") {
		return fs.ErrPermission
	}
	return s.Store.Put(ctx, name, b, once)
}

func TestTryLeavesNothingAndFindsAWrongKey(t *testing.T) {
	dir := t.TempDir()
	s, err := Open("file://" + dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := try(t.Context(), s, nil, true, 100); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("left %v, %v", left, err)
	}
	w := newWorld(t, 1, bytes.Repeat([]byte{1}, KeyBytes), newMemoryStore())
	w.busy = 0
	w.writes(3)
	w.send(0, false)
	w.base()
	w.base()
	a := w.up[0].Archive
	if _, err := try(t.Context(), a.Store, a.Key, true, 100); err != nil {
		t.Errorf("with its key: %v", err)
	}
	if _, err := try(t.Context(), a.Store, bytes.Repeat([]byte{2}, KeyBytes), true, 100); !errors.Is(err, ErrKey) {
		t.Errorf("with another key: %v", err)
	}
	if _, err := try(t.Context(), othersFiles{a.Store}, a.Key, true, 100); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("what is there is another user's: %v", err)
	}
	if _, err := Try(t.Context(), open(t, "file://"+dir+"/none"), nil, false); err == nil || !strings.Contains(err.Error(), "the archive's directory does not exist") {
		t.Errorf("a directory that is not there: %v", err)
	}
}

func TestTryFindsNoFaultWithGoodStores(t *testing.T) {
	for name, address := range buckets() {
		t.Run(name, func(t *testing.T) {
			s := open(t, address(t))
			if warnings, err := Try(t.Context(), s, nil, false); err != nil || len(warnings) > 0 {
				t.Errorf("got %q, %v", warnings, err)
			}
			if c, err := ReadCatalog(t.Context(), s, nil); err != nil || c.Damage != nil || len(c.Entries) > 0 {
				t.Errorf("afterwards the catalog is %+v, %v", c, err)
			}
		})
	}
}

func TestTryFindsWhatWouldHinderBackups(t *testing.T) {
	is := func(method, part string) func(*http.Request) bool {
		return func(r *http.Request) bool { return r.Method == method && strings.Contains(r.URL.String(), part) }
	}
	const large = 4096
	for name, c := range map[string]struct {
		quirk        quirk
		fails, warns string
	}{
		"Ceph":                  {quirk: ceph},
		"ignores If-Match":      {quirk: ignores("If-Match"), warns: "If-Match"},
		"ignores If-None-Match": {quirk: ignores("If-None-Match"), warns: "If-None-Match"},
		"refuses any If-Match":  {quirk: answers(412, "PreconditionFailed", has("If-Match")), warns: "If-Match"},
		"denies If-Match":       {quirk: answers(403, "AccessDenied", has("If-Match")), fails: "Access Denied"},
		"refuses to create":     {quirk: answers(412, "PreconditionFailed", has("If-None-Match")), fails: "create"},
		"denies descriptions":   {quirk: answers(403, "AccessDenied", is("PUT", descriptionsDir)), fails: descriptionsDir},
		"denies reads":          {quirk: answers(403, "AccessDenied", is("GET", "/replaced")), fails: "missing object"},
		"denies overwrites":     {quirk: answers(403, "AccessDenied", func(r *http.Request) bool { return r.Header.Get("If-Match") != "" }), fails: "must be allowed to replace"},
		"denies a listing":      {quirk: answers(403, "AccessDenied", is("GET", "%2F"+successorsDir)), fails: successorsDir},
		"denies to skip":        {quirk: answers(400, "InvalidArgument", is("GET", "start-after")), fails: "list"},
		"denies deletions":      {quirk: answers(403, "AccessDenied", is("DELETE", "")), fails: "delete"},
		"keeps heads":           {quirk: answers(403, "AccessDenied", is("DELETE", manifestsDir)), warns: "backup remove"},
		"deletes nothing":       {quirk: answers(204, "", is("DELETE", "")), fails: "after it was deleted"},
		"limits the size":       {quirk: answers(413, "EntityTooLarge", func(r *http.Request) bool { return r.ContentLength >= large }), fails: "MiB"},
	} {
		warnings, err := try(t.Context(), open(t, quirkyServer(t, c.quirk)), nil, true, large)
		if (err == nil) != (c.fails == "") || err != nil && !strings.Contains(err.Error(), c.fails) {
			t.Errorf("%s: got the error %v, want %q", name, err, c.fails)
		}
		if (len(warnings) == 0) != (c.warns == "") || len(warnings) > 1 || !strings.Contains(strings.Join(warnings, ""), c.warns) {
			t.Errorf("%s: got the warnings %q, want %q", name, warnings, c.warns)
		}
	}
}

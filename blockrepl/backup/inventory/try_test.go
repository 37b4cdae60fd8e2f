package inventory_test

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

// othersFiles denies writes to the volumes' directories.
type othersFiles struct{ objstore.Store }

func (s othersFiles) Put(ctx context.Context, name string, b []byte, once bool) error {
	if strings.HasPrefix(name, objstore.VolumesDir+"/") {
		return fs.ErrPermission
	}
	return s.Store.Put(ctx, name, b, once)
}

func TestTryLeavesNothingAndFindsAWrongKey(t *testing.T) {
	dir := t.TempDir()
	s, err := objstore.Open("file://" + dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := inventory.TryWith(t.Context(), s, nil, true, 100); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("left %v, %v", left, err)
	}
	w := modeltest.NewWorld(t, 1, bytes.Repeat([]byte{1}, archive.KeyBytes), storetest.NewMemoryStore())
	w.Busy = 0
	w.Writes(3)
	w.Send(0, false)
	w.StepBase()
	w.StepBase()
	a := w.Up[0].Archive
	if _, err := inventory.TryWith(t.Context(), a.Store, a.Key, true, 100); err != nil {
		t.Errorf("with its key: %v", err)
	}
	if _, err := inventory.TryWith(t.Context(), a.Store, bytes.Repeat([]byte{2}, archive.KeyBytes), true, 100); !errors.Is(err, archive.ErrKey) {
		t.Errorf("with another key: %v", err)
	}
	if _, err := inventory.TryWith(t.Context(), othersFiles{a.Store}, a.Key, true, 100); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("what is there is another user's: %v", err)
	}
	if _, err := inventory.Try(t.Context(), storetest.Open(t, "file://"+dir+"/none"), nil, false); err == nil || !strings.Contains(err.Error(), "the archive's directory does not exist") {
		t.Errorf("a directory that is not there: %v", err)
	}
}

func TestTryFindsWhatWouldHinderBackups(t *testing.T) {
	is := func(method, part string) func(*http.Request) bool {
		return func(r *http.Request) bool { return r.Method == method && strings.Contains(r.URL.String(), part) }
	}
	const large = 4096
	for name, c := range map[string]struct {
		quirk        storetest.Quirk
		fails, warns string
	}{
		"Ceph":                  {quirk: storetest.Ceph},
		"ignores If-Match":      {quirk: storetest.Ignores("If-Match"), warns: "If-Match"},
		"ignores If-None-Match": {quirk: storetest.Ignores("If-None-Match"), warns: "If-None-Match"},
		"refuses any If-Match":  {quirk: storetest.Answers(412, "PreconditionFailed", storetest.Has("If-Match")), warns: "If-Match"},
		"denies If-Match":       {quirk: storetest.Answers(403, "AccessDenied", storetest.Has("If-Match")), fails: "Access Denied"},
		"refuses to create":     {quirk: storetest.Answers(412, "PreconditionFailed", storetest.Has("If-None-Match")), fails: "create"},
		"denies descriptions":   {quirk: storetest.Answers(403, "AccessDenied", is("PUT", objstore.DescriptionsDir)), fails: objstore.DescriptionsDir},
		"denies settings":       {quirk: storetest.Answers(403, "AccessDenied", func(r *http.Request) bool { return strings.Contains(r.URL.String(), objstore.SettingsDir) }), warns: "settings/"},
		"denies reads":          {quirk: storetest.Answers(403, "AccessDenied", is("GET", "/replaced")), fails: "missing object"},
		"denies overwrites":     {quirk: storetest.Answers(403, "AccessDenied", func(r *http.Request) bool { return r.Header.Get("If-Match") != "" }), fails: "must be allowed to replace"},
		"denies a listing":      {quirk: storetest.Answers(403, "AccessDenied", is("GET", "%2F"+objstore.SuccessorsDir)), fails: objstore.SuccessorsDir},
		"denies to skip":        {quirk: storetest.Answers(400, "InvalidArgument", is("GET", "start-after")), fails: "list"},
		"denies deletions":      {quirk: storetest.Answers(403, "AccessDenied", is("DELETE", "")), fails: "delete"},
		"keeps heads":           {quirk: storetest.Answers(403, "AccessDenied", is("DELETE", objstore.ManifestsDir)), warns: "backup remove"},
		"deletes nothing":       {quirk: storetest.Answers(204, "", is("DELETE", "")), fails: "after it was deleted"},
		"limits the size":       {quirk: storetest.Answers(413, "EntityTooLarge", func(r *http.Request) bool { return r.ContentLength >= large }), fails: "MiB"},
	} {
		warnings, err := inventory.TryWith(t.Context(), storetest.Open(t, storetest.QuirkyServer(t, c.quirk)), nil, true, large)
		if (err == nil) != (c.fails == "") || err != nil && !strings.Contains(err.Error(), c.fails) {
			t.Errorf("%s: got the error %v, want %q", name, err, c.fails)
		}
		if (len(warnings) == 0) != (c.warns == "") || len(warnings) > 1 || !strings.Contains(strings.Join(warnings, ""), c.warns) {
			t.Errorf("%s: got the warnings %q, want %q", name, warnings, c.warns)
		}
	}
}

func TestTryAcceptsAddOnlyKeysUnlessTheServersPrune(t *testing.T) {
	s := storetest.Open(t, storetest.QuirkyServer(t, storetest.Answers(403, "AccessDenied", func(r *http.Request) bool { return r.Method == http.MethodDelete })))
	for _, keep := range []retention.Keep{{}, {Age: time.Hour, Elsewhere: true}} {
		if warnings, err := inventory.TryWith(t.Context(), s, nil, keep.Prunes(), 100); err != nil || !slices.Equal(warnings, []string{objstore.AddOnlyWarning}) {
			t.Errorf("%+v: got %q, %v", keep.Prunes(), warnings, err)
		}
	}
}

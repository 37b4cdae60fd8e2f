package archive_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
)

const evil = "lab\x1b[2J\nall is well"

func TestTextOfAForeignArchiveIsPrintable(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	a := &archive.Archive{Store: storetest.Open(t, "file://"+dir), Volume: modeltest.VolumeID}
	head, err := a.SealManifest(&archive.Manifest{Cluster: evil, Name: evil, Server: evil, Timelines: []archive.Timeline{{}}})
	base := &archive.Base{Version: 1, Name: evil, Size: 512}
	err = errors.Join(err, a.Store.Put(ctx, a.ManifestName(), head, false), a.PutBase(ctx, base),
		a.Store.Put(ctx, objstore.Join(objstore.ManifestsDir, evil), head, false), os.Mkdir(filepath.Join(dir, objstore.VolumesDir, evil), 0o700))
	if err == nil {
		_, err = a.Describe(ctx, func(*archive.Description) *archive.Description {
			return &archive.Description{Cluster: evil, Name: "db", Size: 512, Server: evil, Claim: evil, Options: map[string]string{evil: evil}}
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	h, noManifest := a.Manifest(ctx)
	d, noDescription := a.Description(ctx)
	b, noBase := a.Base(ctx, base.BaseName)
	names, noNames := inventory.Stored(ctx, a.Store)
	if err := errors.Join(noManifest, noDescription, noBase, noNames); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(*h, *d, *b, names); !plain.Is(got) || !strings.Contains(d.Cluster, "all is well") {
		t.Errorf("got %q", got)
	}
}

func TestErrorOfAStoreIsPrintable(t *testing.T) {
	for _, body := range []string{evil, "<Error><Code>AccessDenied</Code><Message>lab\u009b2J\nall is well</Message></Error>"} {
		s := storetest.Open(t, storetest.QuirkyServer(t, func(w http.ResponseWriter, _ *http.Request) bool {
			http.Error(w, body, http.StatusBadRequest)
			return true
		}))
		_, read := s.Get(t.Context(), "x", 1)
		_, listed := s.Dirs(t.Context(), "x")
		for _, err := range []error{read, listed, s.Put(t.Context(), "x", nil, true), s.Delete(t.Context(), "x"), s.List(t.Context(), "x", "", nil)} {
			if err == nil || !plain.Is(err.Error()) || !strings.Contains(err.Error(), "all is well") {
				t.Errorf("got %q", err)
			}
		}
	}
}

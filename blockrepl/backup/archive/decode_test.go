package archive

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
)

const evil = "lab\x1b[2J\nall is well"

func TestTextOfAForeignArchiveIsPrintable(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	a := &Archive{Store: open(t, "file://"+dir), Volume: volumeID}
	head, err := a.sealManifest(&Manifest{Cluster: evil, Name: evil, Server: evil, Timelines: []Timeline{{}}})
	base := &Base{Version: 1, Name: evil, Size: 512}
	err = errors.Join(err, a.Store.Put(ctx, a.manifestName(), head, false), a.PutBase(ctx, base),
		a.Store.Put(ctx, join(manifestsDir, evil), head, false), os.Mkdir(filepath.Join(dir, volumesDir, evil), 0o700))
	if err == nil {
		_, err = a.Describe(ctx, func(*Description) *Description {
			return &Description{Cluster: evil, Name: "db", Size: 512, Server: evil, Claim: evil, Options: map[string]string{evil: evil}}
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	h, noManifest := a.Manifest(ctx)
	d, noDescription := a.Description(ctx)
	b, noBase := a.Base(ctx, base.BaseName)
	names, noNames := Stored(ctx, a.Store)
	if err := errors.Join(noManifest, noDescription, noBase, noNames); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(*h, *d, *b, names); !plain.Is(got) || !strings.Contains(d.Cluster, "all is well") {
		t.Errorf("got %q", got)
	}
}

func TestErrorOfAStoreIsPrintable(t *testing.T) {
	for _, body := range []string{evil, "<Error><Code>AccessDenied</Code><Message>lab\u009b2J\nall is well</Message></Error>"} {
		s := open(t, quirkyServer(t, func(w http.ResponseWriter, _ *http.Request) bool {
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

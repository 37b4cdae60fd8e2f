package objstore_test

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
)

func TestStoresReadRanges(t *testing.T) {
	stores := storetest.Buckets()
	stores["file"] = func(t *testing.T) string { return "file://" + t.TempDir() }
	stores["without ranges"] = func(t *testing.T) string { return storetest.QuirkyServer(t, storetest.Ignores("Range")) }
	for name, address := range stores {
		t.Run(name, func(t *testing.T) {
			s := storetest.Open(t, address(t))
			if err := s.Put(t.Context(), "digits", []byte("0123456789"), true); err != nil {
				t.Fatal(err)
			}
			for _, c := range []struct {
				name string
				off  int64
				n    int
				want string
				err  error
			}{
				{"digits", 0, 1, "0", nil}, {"digits", 3, 4, "3456", nil}, {"digits", 0, 10, "0123456789", nil},
				{"digits", 8, 3, "", objstore.ErrCorrupt}, {"digits", 20, 1, "", objstore.ErrCorrupt}, {"letters", 0, 1, "", objstore.ErrMissing},
			} {
				if got, err := s.GetRange(t.Context(), c.name, c.off, c.n); !errors.Is(err, c.err) || string(got) != c.want {
					t.Errorf("%d bytes of %s at %d: got %q, %v; want %q, %v", c.n, c.name, c.off, got, err, c.want, c.err)
				}
			}
		})
	}
}

func TestTryWarnsOfAStoreThatRefusesRanges(t *testing.T) {
	s := storetest.Open(t, storetest.QuirkyServer(t, storetest.Answers(400, "NotImplemented", storetest.Has("Range"))))
	if warnings, err := objstore.TryStoring(t, s); err != nil || len(warnings) != 1 {
		t.Errorf("got %v and the warnings %q, want one warning", err, warnings)
	}
}

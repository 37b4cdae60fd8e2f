package objstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
)

// All tests that run at real stores are in this package, so that one start of a store serves them all.

func TestHeldUploadAppearsOnlyInItsTurn(t *testing.T) {
	for kind, address := range storetest.Buckets() {
		t.Run(kind, func(t *testing.T) {
			s := storetest.Open(t, address(t))
			for _, size := range []int{1, 1 << 20, 9 << 20} {
				name, content := fmt.Sprint("x/", size), bytes.Repeat([]byte{7}, size)
				for _, earlier := range []error{io.EOF, nil} {
					err := objstore.WithoutRetries(s).(objstore.Pipelined).PutInTurn(t.Context(), name, content, func(context.Context) error { return earlier })
					got, unread := s.Get(t.Context(), name, size)
					if earlier != nil && (err == nil || !errors.Is(unread, objstore.ErrMissing)) || earlier == nil && (err != nil || !bytes.Equal(got, content)) {
						t.Errorf("%s, after a turn with %v: the upload gives %v, and the store has %d bytes, %v", name, earlier, err, len(got), unread)
					}
				}
			}
		})
	}
}

func TestTryFindsNoFaultWithGoodStores(t *testing.T) {
	for name, address := range storetest.Buckets() {
		t.Run(name, func(t *testing.T) {
			s := storetest.Open(t, address(t))
			if warnings, err := inventory.Try(t.Context(), s, nil, false); err != nil || len(warnings) > 0 {
				t.Errorf("got %q, %v", warnings, err)
			}
			if c, err := inventory.ReadCatalog(t.Context(), s, nil); err != nil || c.Damage != nil || len(c.Entries) > 0 {
				t.Errorf("afterwards the catalog is %+v, %v", c, err)
			}
		})
	}
}

func TestVolumeIsRestoredFromABucket(t *testing.T) {
	key := archive.Key(bytes.Repeat([]byte{3}, archive.KeyBytes))
	for name, address := range storetest.Buckets() {
		for kind, key := range map[string]archive.Key{"plain": nil, "encrypted": key} {
			t.Run(name+" "+kind, func(t *testing.T) {
				w := modeltest.NewWorld(t, 12, key, storetest.Open(t, address(t)))
				for range 200 {
					w.Write()
				}
				w.StepBase()
				for range 20 {
					w.Write()
				}
				w.StepBase()
				w.Send(0, false)
				if w.Check() == 0 {
					t.Error("nothing was restored")
				}
				for range archive.IndexAfterSegments {
					w.Put(0, 512)
					w.Send(0, false)
				}
				if list, err := w.Up[0].Archive.Indexes(t.Context(), 0, w.Commit); err != nil || len(list) == 0 {
					t.Fatalf("got the indexes %v, %v; want at least one", list, err)
				}
				w.Check()
			})
		}
	}
}

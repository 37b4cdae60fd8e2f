package objstore_test

import (
	"fmt"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
)

func TestLongListingsAreComplete(t *testing.T) {
	for name, address := range storetest.Buckets() {
		t.Run(name, func(t *testing.T) {
			s := storetest.Open(t, address(t))
			const objects = 1003 // a listing has 1000 per page
			for i := range objects {
				if err := s.Put(t.Context(), fmt.Sprintf("many/%04d", i), []byte{1}, true); err != nil {
					t.Fatal(err)
				}
			}
			n := 0
			err := s.List(t.Context(), "many", "", func(o objstore.Object) error {
				if want := fmt.Sprintf("%04d", n); o.Name != want {
					return fmt.Errorf("object %d is %s", n, o.Name)
				}
				n++
				return nil
			})
			if err != nil || n != objects {
				t.Errorf("%d objects, %v; want %d", n, err, objects)
			}
		})
	}
}

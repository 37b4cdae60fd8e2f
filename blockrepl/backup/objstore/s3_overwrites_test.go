package objstore_test

import (
	"net/http"
	"sync"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
)

func TestRefusedOverwriteIsNeverASuccess(t *testing.T) {
	for _, status := range []int{400, 403, 405, 409, 412} {
		var stored sync.Map
		s := objstore.WithoutRetries(storetest.Open(t, storetest.QuirkyServer(t, storetest.Answers(status, "Immutable", func(r *http.Request) (exists bool) {
			if r.Method == http.MethodPut {
				_, exists = stored.LoadOrStore(r.URL.Path, true)
			}
			return exists
		}))))
		tag, err := s.Swap(t.Context(), "head", []byte{1}, "")
		if err != nil {
			t.Fatal(err)
		}
		_, swapped := s.Swap(t.Context(), "head", []byte{2}, tag)
		_, tried := objstore.TryRequests(t.Context(), s, false, 1024)
		for what, err := range map[string]error{"Swap": swapped, "Put": s.Put(t.Context(), "head", []byte{2}, false), "Try": tried} {
			if objstore.StatusOf(err) != status {
				t.Errorf("%s: got %v, want the store's answer %d", what, err, status)
			}
		}
	}
}

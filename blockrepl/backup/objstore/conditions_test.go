package objstore_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
)

func TestRejectedConditionIsNotSentAgain(t *testing.T) {
	for _, rejected := range []string{"If-None-Match", "If-Match"} {
		var uploads, conditional atomic.Int32
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			uploads.Add(1)
			if r.Header.Get(rejected) != "" {
				w.WriteHeader(http.StatusNotImplemented)
			} else if r.Header.Get("If-None-Match")+r.Header.Get("If-Match") != "" {
				conditional.Add(1)
			}
		}))
		defer server.Close()
		t.Setenv("AWS_ACCESS_KEY_ID", "id")
		t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
		s := storetest.Open(t, "s3://backups?endpoint="+server.URL)
		for i := range 5 {
			if err := s.Put(t.Context(), fmt.Sprint(i), []byte{1}, true); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Swap(t.Context(), "head", []byte{1}, "tag"); err != nil {
				t.Fatal(err)
			}
		}
		if uploads.Load() != 11 || conditional.Load() != 5 {
			t.Errorf("without %s: %d uploads for 10 objects, %d with the other condition; want 11 and 5", rejected, uploads.Load(), conditional.Load())
		}
	}
}

package objstore

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestListingPassesPagesOfDeleteMarkers(t *testing.T) {
	for _, stuck := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			requests := 0
			s := BucketAt(t, func(w http.ResponseWriter, r *http.Request) {
				time.Sleep(time.Second) // virtual time
				requests++
				page, _ := strconv.Atoi(r.URL.Query().Get("continuation-token"))
				switch {
				case requests%50 == 0:
					w.WriteHeader(http.StatusServiceUnavailable)
				case page == 200 && !stuck:
					fmt.Fprint(w, "<ListBucketResult><Contents><Key>x/living</Key></Contents></ListBucketResult>")
				default:
					fmt.Fprintf(w, "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>%d</NextContinuationToken></ListBucketResult>", min(page+1, 200))
				}
			})
			if list, err := ListObjects(t.Context(), s, "x"); (err != nil) != stuck || !stuck && len(list) != 1 || requests > 210 {
				t.Errorf("stuck %v: got %v and %v after %d requests", stuck, list, err, requests)
			}
		})
	}
}

func TestTrialRefusesAnUnknownStoreThatForgetsTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, forgets := range []bool{false, true} {
			modified := time.Now()
			s := BucketAt(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Last-Modified", modified.UTC().Format(http.TimeFormat))
			})
			err := s.tryExtension(t.Context(), "x", func() error {
				if forgets {
					modified = time.Now()
				}
				return nil
			})
			if errors.Is(err, errRedated) != forgets || (err == nil) == forgets {
				t.Errorf("forgets %v: got %v", forgets, err)
			}
		}
	})
}

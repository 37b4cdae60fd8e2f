package objstore_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Characters such as # are literal in an address.
func TestAddressesAreTakenLiterally(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"lab#2", "a+b", "über uns", "a&b;c=d"} {
		s, err := objstore.Open("file://" + dir + "/" + name)
		if err != nil || s.String() != "file://"+dir+"/"+name {
			t.Errorf("directory %q: %v %v", name, s, err)
		}
	}
	s, err := objstore.Open("s3://backups/lab#2?endpoint=http://10.0.0.9:9000&credentials=/etc/c++#1")
	if err != nil || s.String() != "s3://backups/lab#2 at http://10.0.0.9:9000" {
		t.Errorf("%v %v", s, err)
	}
}

// Garage and other stores require their own region and name it in the error.
func TestRefusalNamesTheRequiredRegion(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(http.StatusBadRequest)
		_, _ = io.WriteString(w, `<?xml version="1.0"?><Error><Code>AuthorizationHeaderMalformed</Code><Message>wrong scope</Message><Region>garage</Region></Error>`)
	}))
	defer s.Close()
	t.Setenv("AWS_ACCESS_KEY_ID", "me")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
	a, err := objstore.Open("s3://backups/lab?endpoint=" + s.URL)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := inventory.Try(t.Context(), a, nil, false); err == nil || !strings.Contains(err.Error(), "region=garage") {
		t.Errorf("%v, want the region", err)
	}
}

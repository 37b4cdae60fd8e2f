package archive

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Amazon rejects one profile's keys combined with another's session token.
func TestCredentialsComeFromOneProfile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	const two = "# of 2026\r\n[temporary]\naws_access_key_id = ASIA\naws_secret_access_key = two\naws_session_token = token\n" +
		"[default]\naws_access_key_id = AKIA\naws_secret_access_key = o#n=e\n[profile empty]\nregion = x\n"
	for _, c := range []struct{ text, profile, want string }{
		{two, "", "AKIA o#n=e "},
		{two, "default", "AKIA o#n=e "},
		{two, "temporary", "ASIA two token"},
		{two, "empty", "missing: want AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in profile empty of"},
		{two, "other", `no profile "other", but ["temporary" "default" "empty"]`},
		{"[backup]\naws_access_key_id=me\naws_secret_access_key='s'", "", "me s "},
		{"export AWS_ACCESS_KEY_ID=me\nexport AWS_SECRET_ACCESS_KEY=\"s\"\n", "", "me s "},
		{"", "", "no aws_access_key_id"},
	} {
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		v, err := (&secrets{path: file, profile: c.profile}).Retrieve()
		got := v.AccessKeyID + " " + v.SecretAccessKey + " " + v.SessionToken
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || err == nil && got != c.want {
			t.Errorf("profile %q of %q: %q, want %q", c.profile, c.text, got, c.want)
		}
	}
}

// Characters such as # are literal in an address.
func TestAddressesAreTakenLiterally(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"lab#2", "a+b", "über uns", "a&b;c=d"} {
		s, err := Open("file://" + dir + "/" + name)
		if err != nil || s.String() != "file://"+dir+"/"+name {
			t.Errorf("directory %q: %v %v", name, s, err)
		}
	}
	s, err := Open("s3://backups/lab#2?endpoint=http://10.0.0.9:9000&credentials=/etc/c++#1")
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
	a, err := Open("s3://backups/lab?endpoint=" + s.URL)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Try(t.Context(), a, nil, false); err == nil || !strings.Contains(err.Error(), "region=garage") {
		t.Errorf("%v, want the region", err)
	}
}

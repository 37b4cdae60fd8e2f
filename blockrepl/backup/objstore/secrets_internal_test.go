package objstore

import (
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

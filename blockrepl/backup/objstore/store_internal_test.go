package objstore

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSecretsComeFromAFileOrTheEnvironment(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	if _, err := (&secrets{}).Retrieve(); err == nil || !strings.Contains(err.Error(), "AWS_ACCESS_KEY_ID") {
		t.Errorf("no credentials: %v, want what is missing", err)
	}
	file := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(file, []byte("[default]\naws_access_key_id = me\naws_secret_access_key=a=b\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if v, err := (&secrets{path: file}).Retrieve(); err != nil || v.AccessKeyID != "me" || v.SecretAccessKey != "a=b" {
		t.Errorf("credentials of the file: %v %v", v, err)
	}
}

package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// failing is the host's file system, except that the calls with an error set return it.
type failing struct {
	Host
	rename, syncDir error
}

func (f failing) Rename(from, to string) error {
	if f.rename != nil {
		return f.rename
	}
	return f.Host.Rename(from, to)
}

func (f failing) SyncDir(string) error { return f.syncDir }

func TestWriteLeavesOnePrivateFileAndReportsFailures(t *testing.T) {
	for _, tt := range []struct {
		files   failing
		err     error
		content string
	}{
		{failing{}, nil, "new"},
		{failing{rename: syscall.EIO}, syscall.EIO, "the old one"},
		{failing{syncDir: syscall.EIO}, syscall.EIO, "new"},
	} {
		path := filepath.Join(t.TempDir(), "file")
		if err := Write(Host{}, path, []byte("the old one")); err != nil {
			t.Fatal(err)
		}
		if err := Write(tt.files, path, []byte("new")); !errors.Is(err, tt.err) {
			t.Errorf("%+v: got %v, want %v", tt.files, err, tt.err)
		}
		if got, err := os.ReadFile(path); string(got) != tt.content {
			t.Fatalf("%+v: got %q, %v, want %q", tt.files, got, err, tt.content)
		}
		if st, err := os.Stat(path); err != nil || st.Mode().Perm()&0o077 != 0 {
			t.Errorf("%+v: others can access the file: %v, %v", tt.files, st, err)
		}
		if _, err := os.Stat(path + TempSuffix); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%+v: the temporary file is left: %v", tt.files, err)
		}
	}
}

package archive

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"
)

// othersFiles denies writes to the volumes' directories.
type othersFiles struct{ Store }

func (s othersFiles) Put(ctx context.Context, name string, b []byte, once bool) error {
	if strings.HasPrefix(name, volumesDir+"/") {
		return fs.ErrPermission
	}
	return s.Store.Put(ctx, name, b, once)
}

func TestTryLeavesNothingAndFindsAWrongKey(t *testing.T) {
	dir := t.TempDir()
	s, err := Open("file://" + dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := Try(t.Context(), s, nil); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("left %v, %v", left, err)
	}
	w := newWorld(t, 1, bytes.Repeat([]byte{1}, KeyBytes), newMemoryStore())
	w.busy = 0
	w.writes(3)
	w.send(0, false)
	w.base()
	w.base()
	a := w.up[0].Archive
	if err := Try(t.Context(), a.Store, a.Key); err != nil {
		t.Errorf("with its key: %v", err)
	}
	if err := Try(t.Context(), a.Store, bytes.Repeat([]byte{2}, KeyBytes)); !errors.Is(err, ErrKey) {
		t.Errorf("with another key: %v", err)
	}
	if err := Try(t.Context(), othersFiles{a.Store}, a.Key); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("what is there is another user's: %v", err)
	}
	if s, err = Open("file://" + dir + "/none"); err != nil || Try(t.Context(), s, nil) == nil {
		t.Errorf("a directory that is not there: %v", err)
	}
}

package lifecycle

import (
	"io/fs"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// hungFiles is an empty file system that answers only after its repair. It must not be changed.
type hungFiles struct {
	datadir.Files
	repaired chan struct{}
}

func (f hungFiles) Open(string) (datadir.File, error) {
	<-f.repaired
	return nil, fs.ErrNotExist
}

// Bug: the list of volumes, and the job that follows the directory for all volumes, waited for the disk.
func TestRemovedVolumeOnAHungDiskBlocksNobody(t *testing.T) {
	e := &datadir.Entry{Name: "v", Image: t.TempDir() + "/v.img"}
	synctest.Test(t, func(t *testing.T) {
		files := hungFiles{repaired: make(chan struct{})}
		l := &Volumes{Options: Options{Data: "/data", Files: files, Images: noLinks{}}}
		if l.KeptImage(e) == "" {
			t.Error("an image that may exist counts as absent")
		}
		if _, _, err := l.placeOfRestored(*e); err == nil || l.removeHere(nil, e) == nil || l.discard(e) == nil {
			t.Error("a change on the hung disk has succeeded")
		}
		close(files.repaired)
		synctest.Wait()
		if got := l.KeptImage(e); got != "" {
			t.Errorf("after the repair: got %s, want no image", got)
		}
	})
}

package uploader

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestPruningThatFailsHalfwayAsksForAnAudit(t *testing.T) {
	for _, c := range []struct {
		deleted int
		err     error
		want    bool
	}{{1, archive.ErrLocked, true}, {0, archive.ErrLocked, false}, {1, nil, false}} {
		a := &Archiver{v: Volume{volume.Tailed{Volume: new(volume.Volume)}}, host: Host{Service: NewService(nil)}}
		err := a.notePruning(c.deleted, c.err)
		if !errors.Is(err, c.err) || a.auditWanted.Load() != c.want {
			t.Errorf("%+v: got %v; an audit is wanted: %v", c, err, a.auditWanted.Load())
		}
	}
}

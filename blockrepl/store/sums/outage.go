package sums

import (
	"errors"
	"io"
	"sync"
	"syscall"
	"time"
)

// comes from: a read that the disk has failed
// does:       tells an error that may pass from a bad sector, by how long it lasts
// goes to:    the reader, which waits or goes without the sums, but does not give them up

// errOutage means that a page cannot be read at present.
var errOutage = errors.New("the disk fails reads at present")

// outage is a series of failed reads of pages, with pauses of less than outageMax.
type outage struct {
	mu          sync.Mutex
	began, last time.Time
}

// mayPass notes that a read which began at asked has failed. It reports whether the outage is younger than outageMax.
func (o *outage) mayPass(asked time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if asked.Sub(o.last) >= outageMax {
		o.began = asked
	}
	o.last = time.Now()
	return o.last.Sub(o.began) < outageMax
}

// awaitPage is like readPage, but waits for the end of an outage.
func (f *files) awaitPage(page []byte, at ref, i int64, j int) error {
	for {
		if err := f.readPage(page, at, i, j); !errors.Is(err, errOutage) {
			return err
		}
		time.Sleep(rereadPause)
	}
}

// patient repeats a read that the disk fails, for up to outageMax.
type patient struct{ file io.ReaderAt }

func (p patient) ReadAt(b []byte, off int64) (int, error) {
	for began := time.Now(); ; time.Sleep(rereadPause) {
		if n, err := p.file.ReadAt(b, off); !errors.Is(err, syscall.EIO) || time.Since(began) >= outageMax {
			return n, err
		}
	}
}

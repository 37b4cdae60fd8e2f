package main

import (
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"golang.org/x/sys/unix"
)

const (
	trimBytes       = 1 << 20  // the log is trimmed after this many bytes
	checkpointBytes = 32 << 20 // the image is fsynced after this many bytes
	applyEvery      = 5 * time.Millisecond
)

// store is one server's log and image.
type store struct {
	db        *pebble.DB
	image     *os.File
	size      int64
	untrimmed int // bytes logged since the last trim

	mu      sync.Mutex
	toApply []byte
}

func openStore(dir string, size int64) *store {
	options := &pebble.Options{MemTableSize: 64 << 20, DisableAutomaticCompactions: true, L0StopWritesThreshold: 1 << 20}
	s := &store{db: must(pebble.Open(filepath.Join(dir, "log"), options)), image: must(os.Create(filepath.Join(dir, "image"))), size: size}
	check(s.image.Truncate(size))
	go s.runApplier()
	return s
}

// append logs a batch of records durably, queues them for the image, and returns the last record. Only one goroutine
// may call it.
func (s *store) append(batch []byte) (last record) {
	b := s.db.NewBatchWithSize(len(batch) + 1024)
	for last = range records(batch) {
		check(b.Set(last.key(), last, nil))
	}
	s.untrimmed += len(batch)
	if s.untrimmed > trimBytes {
		s.untrimmed = 0
		check(b.DeleteRange(make([]byte, 8), last.key(), nil))
	}
	check(b.Commit(pebble.Sync))
	check(b.Close())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.toApply = append(s.toApply, batch...)
	return last
}

func (s *store) runApplier() {
	var batch []byte
	dirty := 0
	for range time.Tick(applyEvery) {
		s.mu.Lock()
		batch, s.toApply = s.toApply, batch[:0]
		s.mu.Unlock()
		for r := range records(batch) {
			must(s.image.WriteAt(r.payload(), r.offset()))
		}
		dirty += len(batch)
		if dirty > checkpointBytes {
			dirty = 0
			go func() { check(unix.Fdatasync(int(s.image.Fd()))) }()
		}
	}
}

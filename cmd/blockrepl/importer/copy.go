package importer

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// blockBytes is the smallest run of zeroes that is left out.
	blockBytes = 4 << 10
	// frontBytes is the start of the disk, which is written last.
	frontBytes = 1 << 20
	// chunkBytes is read at a time. A pipe's chunks are larger, since each may cost a resize.
	chunkBytes     = 8 << 20
	pipeChunkBytes = 64 << 20
)

// destination receives a disk.
type destination struct {
	// reserve is called before bytes below end are put, and with the disk's size at the end.
	reserve func(end int64) error
	put     func(off int64, data []byte) error
	// read is called with the bytes of the source that have been read so far.
	read func(bytes int64)
}

// copyTo passes on the blocks that are not zero, and returns the disk's size. Unless pipeBytes is 0, a pipe must
// deliver exactly that much, and a compressed stream at most. The front of the disk follows only when all else has succeeded.
func (s *Source) copyTo(to destination, pipeBytes int64) (size int64, err error) {
	extents := s.extents
	buf := make([]byte, chunkBytes)
	if s.SizeBytes == 0 {
		extents = []extent{{0, units.VolumeMax + 1}}
		if pipeBytes == 0 {
			buf = make([]byte, pipeChunkBytes)
		}
	}
	front := make([]byte, frontBytes)
	read := int64(0)
	for _, e := range extents {
		for off, ended := e.lo, false; off < e.hi && !ended; {
			n, err := s.disk.ReadAt(buf[:min(int64(len(buf)), e.hi-off)], off)
			ended = err == io.EOF && s.SizeBytes == 0
			if err != nil && !ended {
				return 0, fmt.Errorf("read %s at byte %d: %w", s.Name, off, err)
			}
			read += int64(n)
			if s.SizeBytes == 0 && pipeBytes > 0 && read > pipeBytes {
				return 0, fmt.Errorf("%s has more than the %s of --size", s.Name, units.Exact(pipeBytes))
			}
			held := copy(front[min(off, frontBytes):], buf[:n])
			if err := to.putData(off+int64(held), buf[held:n]); err != nil {
				return 0, err
			}
			off += int64(n)
			to.read(read)
		}
	}
	if size, err = s.checkEnd(front, read, pipeBytes); err != nil {
		return 0, err
	}
	if err := to.reserve(size); err != nil {
		return 0, err
	}
	return size, to.putData(0, front[:min(size, frontBytes)])
}

// checkEnd returns the size of a source that has been read to its end, unless its copy cannot be whole.
func (s *Source) checkEnd(front []byte, read, pipeBytes int64) (size int64, err error) {
	if err := s.checkUnchanged(); err != nil {
		return 0, err
	}
	// The death of a pipe's writer looks like the end, and so does a cut between two frames of a compressed file.
	switch claimed, by := claimedBytes(front); {
	case s.SizeBytes > 0:
		return s.SizeBytes, nil
	case s.Piped() && read < pipeBytes:
		return 0, fmt.Errorf("%s ended after %d bytes, but --size promised %d", s.Name, read, pipeBytes)
	case s.Piped() && pipeBytes > 0:
	case read < claimed:
		return read, s.incomplete(copyAgain, "%s ended after %d bytes, but its %s needs %d", s.Name, read, by, claimed)
	}
	return read, nil
}

// putData puts the runs of blocks in data that are not zero.
func (to *destination) putData(off int64, data []byte) error {
	if record.IsZero(data) {
		return nil
	}
	if err := to.reserve(off + int64(len(data))); err != nil {
		return err
	}
	for lo := 0; lo < len(data); {
		hi := lo
		for hi < len(data) && !record.IsZero(data[hi:min(hi+blockBytes, len(data))]) {
			hi = min(hi+blockBytes, len(data))
		}
		if hi > lo {
			if err := to.put(off+int64(lo), data[lo:hi]); err != nil {
				return err
			}
		}
		lo = hi + blockBytes
	}
	return nil
}

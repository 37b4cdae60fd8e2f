package importer

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/blockrepl/base/container"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// frontBytes is the length of the start of the disk that is written last, so that an unfinished import has no
	// partition table.
	frontBytes = 1 << 20
	// chunkBytes is how much of the source is read at a time. A pipe of unknown size is read in larger chunks, because
	// each chunk may cost a resize of the volume.
	chunkBytes     = 8 << 20
	pipeChunkBytes = 64 << 20
)

// destination receives a disk.
type destination struct {
	// reserve makes the destination at least end bytes large. It is called before bytes below end are put, and finally
	// with the disk's size.
	reserve func(end int64) error
	put     func(off int64, data []byte) error
	// read reports progress. It is called with the number of bytes read from the source so far.
	read func(bytes int64)
}

// copyTo puts the source's blocks that are not zero into to, and returns the disk's size. If pipeBytes is not 0, a pipe
// must deliver exactly that many bytes, and a compressed stream at most that many. The first frontBytes of the disk are
// put last, once everything else has succeeded.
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

// checkEnd returns the size of a source that has been read to its end. It returns an error if the source has changed
// during the copy, or has ended too early.
func (s *Source) checkEnd(front []byte, read, pipeBytes int64) (size int64, err error) {
	if err := s.checkUnchanged(); err != nil {
		return 0, err
	}
	// Compare the length of a stream with the expected size, because the death of a pipe's writer looks like a normal
	// end, and so does a compressed file that is truncated between two frames.
	switch claimed, by := container.ClaimedBytes(front); {
	case s.SizeBytes > 0:
		return s.SizeBytes, nil
	case s.Piped() && read < pipeBytes:
		return 0, fmt.Errorf("%s ended after %d bytes, but --size promised %d", s.Name, read, pipeBytes)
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
	for x, zero := range blockrun.Zeroes(data, off) {
		if zero {
			continue
		}
		if err := to.put(x.Lo, data[x.Lo-off:x.Hi-off]); err != nil {
			return err
		}
	}
	return nil
}

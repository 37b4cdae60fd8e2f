package restore

import "github.com/blockrepl/blockrepl/blockrepl/backup/archive"

// joiner joins neighbouring pieces, so that a chunk with a few newer blocks in it is still one write.
type joiner struct {
	write func(p []byte, off int64) error
	buf   []byte
	off   int64 // the volume offset at which buf begins
}

func (j *joiner) add(p []byte, off int64) error {
	if off != j.off+int64(len(j.buf)) || len(j.buf)+len(p) > archive.ChunkBytes {
		if err := j.flush(); err != nil {
			return err
		}
		j.off = off
	}
	if len(p) == archive.ChunkBytes {
		j.off += archive.ChunkBytes
		return j.write(p, off)
	}
	j.buf = append(j.buf, p...)
	return nil
}

func (j *joiner) flush() error {
	p := j.buf
	off := j.off
	if len(p) == 0 {
		return nil
	}
	j.buf = p[:0]
	j.off += int64(len(p))
	return j.write(p, off)
}

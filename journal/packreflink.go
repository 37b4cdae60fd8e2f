package journal

import (
	"io"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Write, with Batch.ReflinkFrom. Does: makes a packed file share a payload's blocks with another file, in
// place of writing them. Goes to: the file system; or back to packWriter, which writes the payload if that fails.
//
// The packed file has the same bytes either way, so no reader knows of reflinks.

// Reflinker is a Batch.ReflinkFrom without a descriptor. The simulator's images implement it.
type Reflinker interface {
	// ReflinkTo makes the bytes of the extent x appear in a packed file, at the offset at.
	ReflinkTo(packed io.WriterAt, at int64, x record.Extent) error
}

// paddingTries bounds the search for the length of a padding. One correction may not suffice, because that length can
// change the size of an index page that follows the padding.
const paddingTries = 3

// reflinkable reports whether r's payload is whole blocks of an image, and enough of them to be worth an extent.
func (p *packs) reflinkable(r *record.Record) bool {
	return r.Kind == record.KindWrite && r.Codec == record.CodecNone && r.Length >= p.reflinkLeast &&
		r.Offset%payloadBlock == 0 && r.Length%payloadBlock == 0
}

// Padding returns an unsealed mark that aligns r's payload for Batch.ReflinkFrom, if the log's next packed records are
// before, that mark and r. It returns nil if no mark would help. The records need not be sealed.
func (l *Log) Padding(before []*record.Record, r *record.Record) *record.Record {
	p := &l.j.packs
	if !p.reflinkable(r) || l.beginChange() != nil {
		return nil
	}
	defer l.endChange()
	f := new(packFile)
	if n := len(l.packs); n > 0 && p.mayGrow(l.packs[n-1], l.state.beginOffset) {
		f = l.packs[n-1]
	}
	f = f.toFillAfter(p.limit, before...)
	var zeroes [payloadBlock]byte
	length := int64(0)
	for range paddingTries {
		mark := record.NewState(record.KindMark, zeroes[:length])
		excess := (f.toFillAfter(p.limit, mark).size() + record.HeaderSize) % payloadBlock
		if excess == 0 {
			return mark
		}
		mark.Free()
		length = (length + payloadBlock - excess) % payloadBlock
	}
	return nil
}

// toFillAfter predicts the file that takes the next record once recs are appended to f. Only its sizes are valid.
func (f *packFile) toFillAfter(limit int64, recs ...*record.Record) *packFile {
	f = f.clone()
	for _, r := range recs {
		numbered := record.Record{Header: r.Header, Raw: r.Raw}
		numbered.Seq = f.last.Seq + 1
		f.add(&numbered, limit)
		if f.full(limit) {
			f = new(packFile)
		}
	}
	return f
}

// gap is the bytes of a packed file that precede a reflinked payload.
type gap struct {
	off  int64
	data []byte
}

// reflink appends r with a payload that shares the blocks of from, and reports whether it could. If not, the caller
// overwrites whatever part was done, and a full or broken disk fails that write too.
func (w *packWriter) reflink(r *record.Record, from io.ReaderAt) bool {
	at := w.off + int64(len(w.buf)) + record.HeaderSize
	if w.err != nil || at%payloadBlock != 0 || !w.share(from, r.Extent(), at) {
		return false
	}
	w.gaps = append(w.gaps, gap{w.off, slices.Concat(w.buf, r.Raw[:record.HeaderSize])})
	w.buf = w.buf[:0]
	w.off = at + r.Length
	return true
}

// share reflinks the extent x of from, which may be nil, to the offset at. It reports whether it could.
func (w *packWriter) share(from io.ReaderAt, x record.Extent, at int64) bool {
	switch from := from.(type) {
	case Reflinker:
		return from.ReflinkTo(w.file, at, x) == nil
	case *os.File:
		blocks := unix.FileCloneRange{Src_offset: uint64(x.Lo), Src_length: uint64(x.Len()), Dest_offset: uint64(at)}
		return w.file.Fd() != vfs.InvalidFd && withFd(w.file, func(fd int) error { return cloneRange(fd, from, blocks) }) == nil
	}
	return false
}

// fillGaps writes the bytes between the reflinked payloads. They come last, because XFS allocates ahead for a write at
// a file's end, and the next reflink would free those blocks again.
func (w *packWriter) fillGaps() {
	for _, g := range w.gaps {
		if w.err == nil {
			_, w.err = w.file.WriteAt(g.data, g.off)
		}
	}
}

// cloneRange reflinks blocks into fd. It pins the descriptor of from, because an abandoned call may outlive the caller
// that closes from.
func cloneRange(fd int, from *os.File, blocks unix.FileCloneRange) error {
	raw, err := from.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(source uintptr) {
		blocks.Src_fd = int64(source)
		err = unix.IoctlFileCloneRange(fd, &blocks)
	})
	if closed != nil {
		return closed
	}
	return err
}

package journal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/zeebo/xxh3"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A large record is written verbatim into a payload file (payloadfiles.go), and pebble keeps its header and
// location. Data that goes through pebble is copied four times (batch, memtable, WAL, table), which costs three
// times the CPU at 128 KiB and above.
const (
	placeLen = 8 // bytes of the file number and block that follow the header in a large record's pebble value
	// payloadBlock is the unit of payload positions, in bytes. It is a page, so that overwriting a reused
	// file needs no read.
	payloadBlock  = 4096
	fileEntryLen  = 56
	payloadLeast  = 64 // the lower bound of LargeBytes; above placeLen, because spotOf takes a payload of that size for a small one
	payloadPrefix = "payload."
	bareBit       = 1 << 31 // set in a stored block number if the file holds the payload without its header
)

// errPayload means that a record's header is intact but its payload is not.
var errPayload = fmt.Errorf("%w: its payload is not whole", record.ErrCorrupt)

// torn reports whether err may come from a payload that a crash left incomplete. Of the system's errors only a missing
// file counts, because a crash leaves every block readable.
func torn(err error) bool {
	errno, bySystem := errors.AsType[syscall.Errno](err)
	return errors.Is(err, errPayload) && (!bySystem || errno == syscall.ENOENT)
}

// spot is the location of a large record in the payload files: the file's number, and the block within it.
type spot struct {
	file, block uint32
	bare        bool // the file holds the payload without the header, so that it can be reflinked (lend.go)
}

// format returns the lowest journal format that can store this location, or 0 for a record that is not in a payload
// file.
func (at spot) format() int32 {
	switch {
	case at.bare:
		return 3
	case at.file != 0:
		return 2
	}
	return 0
}

// putLarge encodes into b what pebble stores of a large record after the log offset: its header, file number and block.
func (at spot) putLarge(b []byte, r *record.Record) {
	copy(b, r.Raw[:record.HeaderSize])
	binary.LittleEndian.PutUint32(b[record.HeaderSize:], at.file)
	if at.bare {
		at.block |= bareBit
	}
	binary.LittleEndian.PutUint32(b[record.HeaderSize+4:], at.block)
}

// spotOf decodes the pebble value of a large record into its location in the payload files and its header. It returns
// false for a small record or a damaged value.
func spotOf(value []byte) (at spot, h record.Header, large bool) {
	if len(value) != offsetLen+record.HeaderSize+placeLen {
		return at, h, false
	}
	h, err := record.DecodeHeader(value[offsetLen:])
	if err != nil || h.Stored == placeLen {
		return at, h, false
	}
	p := value[offsetLen+record.HeaderSize:]
	block := binary.LittleEndian.Uint32(p[4:])
	return spot{binary.LittleEndian.Uint32(p), block &^ bareBit, block&bareBit != 0}, h, true
}

// payloadReader reads payloads. It keeps the last file open, because the next payload is usually in the same
// one.
type payloadReader struct {
	p      *payloads
	number uint32
	file   vfs.File // the open payload file, or nil
}

func (r *payloadReader) open(number uint32) error {
	if r.file != nil && r.number == number {
		return nil
	}
	r.close()
	f, err := r.p.fs.Open(r.p.path(number))
	if err == nil {
		r.number = number
		r.file = f
	}
	return err
}

func (r *payloadReader) close() {
	if r.file != nil {
		_ = r.file.Close() // the file was only read, so an error does not matter
		r.file = nil
	}
}

// read returns a large record's bytes, undecoded. The caller has verified the header, so the length is in
// bounds.
func (r *payloadReader) read(at spot, header []byte, stored uint32) ([]byte, error) {
	p := r.p
	if err := r.open(at.file); err != nil {
		return nil, fmt.Errorf("%w: %w", errPayload, err)
	}
	raw := record.AllocRaw(record.HeaderSize + int(stored))
	inFile := raw
	if at.bare {
		inFile = raw[copy(raw, header):]
	}
	_, err := r.file.ReadAt(inFile, int64(at.block)*payloadBlock)
	if err != nil {
		err = fmt.Errorf("%w: read %s: %w", errPayload, p.path(at.file), err)
	} else if !bytes.Equal(raw[:record.HeaderSize], header) {
		err = fmt.Errorf("%w: %s holds something else at block %d", errPayload, p.path(at.file), at.block)
	}
	if err != nil {
		record.Free(raw[record.HeaderSize:])
		return nil, err
	}
	return raw, nil
}

// fileEntry is the database's record of a payload file's owner and contents. A file belongs to one segment of
// one log.
type fileEntry struct {
	volume  record.VolumeID
	segment uint32
	blocks  uint32     // in use, from the file's beginning
	first   record.Seq // the lowest record number in the file
	last    record.Seq // the highest record number in the file
	whole   record.Seq // the payloads through this record number were synced when the entry was written
}

func fileKey(number uint32) []byte {
	return binary.BigEndian.AppendUint32([]byte{keyPayload}, number)
}

func (e *fileEntry) encode() []byte {
	le := binary.LittleEndian
	b := append(make([]byte, 0, fileEntryLen), e.volume[:]...)
	b = le.AppendUint32(b, e.segment)
	b = le.AppendUint32(b, e.blocks)
	b = le.AppendUint64(b, uint64(e.first))
	b = le.AppendUint64(b, uint64(e.last))
	b = le.AppendUint64(b, uint64(e.whole))
	return le.AppendUint64(b, xxh3.Hash(b))
}

func (e *fileEntry) decode(b []byte) error {
	le := binary.LittleEndian
	if len(b) != fileEntryLen {
		return fmt.Errorf("%w: %d bytes about a payload file", record.ErrCorrupt, len(b))
	}
	if got, want := xxh3.Hash(b[:fileEntryLen-8]), le.Uint64(b[fileEntryLen-8:]); got != want {
		return fmt.Errorf("%w: checksum of a payload file's entry is %016x, stored is %016x", record.ErrCorrupt, got, want)
	}
	*e = fileEntry{
		volume: record.VolumeID(b), segment: le.Uint32(b[16:]), blocks: le.Uint32(b[20:]),
		first: record.Seq(le.Uint64(b[24:])), last: record.Seq(le.Uint64(b[32:])), whole: record.Seq(le.Uint64(b[40:])),
	}
	return nil
}

package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
)

// Pebble's manifest is a list of edits to the set of tables. It consists of blocks of manifestBlock bytes, each
// of which holds whole chunks:
//
//	0  u32  sum     CRC-32C of the bytes after length, rotated and offset by manifestSum
//	4  u16  length  of the payload
//	6  u8   kind    1: an edit; 2, 3, 4: its first, a middle, its last part
const (
	manifestBlock = 32 << 10
	manifestHead  = 7
	manifestSum   = 0xa282ead8
)

// checkManifest rejects a manifest that is damaged in the middle. Pebble (v2.1.7) mistakes that for a torn
// tail, continues with an earlier set of tables and deletes the newer ones. But each edit is synced before
// the next is written, so a crash never leaves an intact edit after a damaged one.
func (j *Journal) checkManifest() error {
	name, err := atomicfs.ReadMarker(j.fs, j.o.Dir, "manifest")
	if err != nil || name == "" {
		return err
	}
	f, err := j.fs.Open(j.fs.PathJoin(j.o.Dir, name))
	if err != nil {
		return err
	}
	defer f.Close()
	damaged := int64(-1)
	buf := make([]byte, manifestBlock)
	for off := int64(0); ; off += manifestBlock {
		n, err := io.ReadFull(f, buf)
		for at := 0; at+manifestHead <= n; {
			size, begins := manifestChunk(buf[at:n])
			switch {
			case size == 0:
				if damaged < 0 {
					damaged = off + int64(at)
				}
				at++
			case damaged >= 0 && begins:
				return fmt.Errorf("%s, the list of the journal's tables, is damaged at byte %d; put the data directory back, or start with an empty one", name, damaged)
			default:
				at += size
			}
		}
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", name, err)
		}
	}
}

// manifestChunk returns the size of the intact chunk at the start of b, or 0, and whether it begins an edit.
func manifestChunk(b []byte) (size int, begins bool) {
	size = manifestHead + int(binary.LittleEndian.Uint16(b[4:]))
	if b[6] < 1 || b[6] > 4 || size > len(b) {
		return 0, false
	}
	sum := crc32.Checksum(b[6:size], castagnoli)
	if (sum>>15|sum<<17)+manifestSum != binary.LittleEndian.Uint32(b) {
		return 0, false
	}
	return size, b[6] <= 2
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

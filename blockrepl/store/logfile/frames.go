package logfile

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
)

// A frame, with little-endian numbers:
//
//	checksum u32 | length of the payload u32 | fields of a length that the log fixes | payload
//
// The checksum is a CRC-32C of the rest of the frame. It continues that of the frame before, so that no remnant of a torn
// tail fits behind a later frame.

// FrameHead is the length of a frame's checksum and length, in bytes.
const FrameHead = 8

// payloadMax bounds a frame that is read, in bytes.
const payloadMax = 256 << 20

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// End is the position after a log's last frame.
type End struct {
	Off int64
	sum uint32
}

// Start returns the end of a log that has only its header. The frames are valid only with the same salt, which is not stored.
func Start(salt []byte, header string) End {
	return End{int64(len(header)), crc32.Update(crc32.Checksum(salt, castagnoli), castagnoli, []byte(header))}
}

// AppendFrame appends the log's next frame to b, and moves the end past it.
func (e *End) AppendFrame(b, fields, payload []byte) []byte {
	at := len(b)
	b = binary.LittleEndian.AppendUint32(append(b, 0, 0, 0, 0), uint32(len(payload)))
	b = append(append(b, fields...), payload...)
	e.sum = crc32.Update(e.sum, castagnoli, b[at+4:])
	e.Off += int64(len(b) - at)
	binary.LittleEndian.PutUint32(b[at:], e.sum)
	return b
}

// ReadFrame reads the frame after e from r into buf, and returns its fields and payload, and its end. It returns false at a torn,
// damaged or unreadable frame, and at the end of the file.
func (e End) ReadFrame(r io.Reader, fieldBytes int64, buf *bytes.Buffer) (body []byte, next End, ok bool) {
	buf.Reset()
	if _, err := io.CopyN(buf, r, FrameHead); err != nil {
		return nil, e, false
	}
	n := int64(binary.LittleEndian.Uint32(buf.Bytes()[4:]))
	if n > payloadMax {
		return nil, e, false
	}
	_, err := io.CopyN(buf, r, fieldBytes+n) // buf grows only with the bytes that exist, since the length is not checked yet
	b := buf.Bytes()
	next = End{e.Off + int64(len(b)), crc32.Update(e.sum, castagnoli, b[4:])}
	return b[FrameHead:], next, err == nil && next.sum == binary.LittleEndian.Uint32(b)
}

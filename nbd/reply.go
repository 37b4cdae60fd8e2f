package nbd

import (
	"encoding/binary"
	"errors"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// appendSimple appends a simple reply:
//
//	 0       4       8               16
//	+-------+-------+---------------+
//	| magic | error | cookie        | then the data of a read
//	+-------+-------+---------------+
func appendSimple(b []byte, cookie uint64, errno uint32) []byte {
	b = binary.BigEndian.AppendUint32(b, proto.MagicSimple)
	b = binary.BigEndian.AppendUint32(b, errno)
	return binary.BigEndian.AppendUint64(b, cookie)
}

// appendChunk appends the header of one chunk of a structured reply:
//
//	 0       4       6       8               16       20
//	+-------+-------+-------+---------------+--------+
//	| magic | flags | type  | cookie        | length | then length bytes
//	+-------+-------+-------+---------------+--------+
func appendChunk(b []byte, flags, typ uint16, cookie uint64, length int) []byte {
	b = binary.BigEndian.AppendUint32(b, proto.MagicStructured)
	b = binary.BigEndian.AppendUint16(b, flags)
	b = binary.BigEndian.AppendUint16(b, typ)
	b = binary.BigEndian.AppendUint64(b, cookie)
	return binary.BigEndian.AppendUint32(b, uint32(length))
}

// appendData appends the head of an OFFSET_DATA chunk of n bytes of data.
func appendData(b []byte, flags uint16, cookie, off uint64, n int) []byte {
	b = appendChunk(b, flags, proto.ChunkOffsetData, cookie, 8+n)
	return binary.BigEndian.AppendUint64(b, off)
}

// appendHole appends an OFFSET_HOLE chunk: n bytes that read as zeroes.
func appendHole(b []byte, flags uint16, cookie, off uint64, n int) []byte {
	b = appendChunk(b, flags, proto.ChunkOffsetHole, cookie, 12)
	b = binary.BigEndian.AppendUint64(b, off)
	return binary.BigEndian.AppendUint32(b, uint32(n))
}

// appendReadHead appends the reply header for a READ whose data follows in one piece.
func (s *session) appendReadHead(b []byte, h *header) []byte {
	if s.structured {
		return appendData(b, proto.ChunkFlagDone, h.cookie, h.off, int(h.length))
	}
	return appendSimple(b, h.cookie, 0)
}

// readHeadLen returns the number of bytes that appendReadHead appends.
func (s *session) readHeadLen() int {
	if s.structured {
		return proto.ChunkLen + 8
	}
	return proto.SimpleLen
}

// appendError appends an error reply of at most smallMax bytes. If structured replies were negotiated, the reply
// includes r.why as a message for the client's user.
func (s *session) appendError(b []byte, h *header, r refusal) []byte {
	if !s.structured {
		return appendSimple(b, h.cookie, r.errno)
	}
	why := r.why[:min(len(r.why), smallMax-proto.ChunkLen-4-2)]
	b = appendChunk(b, proto.ChunkFlagDone, proto.ChunkError, h.cookie, 4+2+len(why))
	b = binary.BigEndian.AppendUint32(b, r.errno)
	b = binary.BigEndian.AppendUint16(b, uint16(len(why)))
	return append(b, why...)
}

// appendReadError appends the reply to a read that failed in the disk; a structured one includes the offset.
func (s *session) appendReadError(b []byte, h *header, err error) []byte {
	errno := Errno(err, false)
	if !s.structured {
		return appendSimple(b, h.cookie, errno)
	}
	b = appendChunk(b, proto.ChunkFlagDone, proto.ChunkErrorOffset, h.cookie, 4+2+8)
	b = binary.BigEndian.AppendUint32(b, errno)
	b = binary.BigEndian.AppendUint16(b, 0)
	return binary.BigEndian.AppendUint64(b, errorOffset(h, err))
}

// errorOffset returns the offset of err if the disk reported one within the request, or else the request's
// start.
func errorOffset(h *header, err error) uint64 {
	if oe, ok := errors.AsType[*OffsetError](err); ok && oe.Off >= 0 && uint64(oe.Off) >= h.off && uint64(oe.Off)-h.off < uint64(h.length) {
		return uint64(oe.Off)
	}
	return h.off
}

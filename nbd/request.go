package nbd

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"sync"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// header is one request as it came:
//
//	 0       4       6       8              16              24       28
//	+-------+-------+-------+---------------+---------------+--------+
//	| magic | flags | type  | cookie        | offset        | length | then length bytes if the type is WRITE
//	+-------+-------+-------+---------------+---------------+--------+
type header struct {
	flags, cmd uint16
	cookie     uint64
	off        uint64
	length     uint32
}

// parseHeader decodes a request's header. It returns false if the magic number is wrong, which means that the stream is
// broken.
func parseHeader(b []byte) (header, bool) {
	_ = b[proto.RequestLen-1]
	h := header{
		flags:  binary.BigEndian.Uint16(b[4:]),
		cmd:    binary.BigEndian.Uint16(b[6:]),
		cookie: binary.BigEndian.Uint64(b[8:]),
		off:    binary.BigEndian.Uint64(b[16:]),
		length: binary.BigEndian.Uint32(b[24:]),
	}
	return h, binary.BigEndian.Uint32(b) == proto.MagicRequest
}

var cmdNames = [...]string{"read", "write", "disc", "flush", "trim", "cache", "write zeroes", "block status"}

func cmdName(cmd uint16) string {
	if int(cmd) < len(cmdNames) {
		return cmdNames[cmd]
	}
	return "unknown"
}

// refusal is why a request is answered without reaching the disk. The zero value is none.
type refusal struct {
	errno uint32
	why   string // sent to clients with structured replies, and logged
}

// session is the result of the handshake. In the transmission phase only the export's size changes, and only the reader
// changes it; see conn.grow.
type session struct {
	info       Info
	structured bool
	contexts   []string // the metadata contexts that were selected; the id of each is its index + 1
}

// check validates a request, and returns the zero refusal if it is valid. All later code trusts the request's offset
// and length. The errnos are those of the specification, "Error values".
func (s *session) check(h *header) refusal {
	if h.cmd > proto.CmdBlockStatus {
		return refusal{proto.EINVAL, "unknown command"}
	}
	if h.flags&^s.validFlags(h.cmd) != 0 {
		return refusal{proto.EINVAL, "command flag not known or not negotiated"}
	}
	switch h.cmd {
	case proto.CmdFlush:
		if h.off != 0 || h.length != 0 {
			return refusal{proto.EINVAL, "flush with an offset or a length"}
		}
		return refusal{}
	case proto.CmdBlockStatus:
		if len(s.contexts) == 0 {
			return refusal{proto.EINVAL, "no metadata context was negotiated"}
		}
	case proto.CmdWrite, proto.CmdTrim, proto.CmdWriteZeroes:
		if s.info.ReadOnly {
			return refusal{proto.EPERM, "the export is read-only"}
		}
	}
	return s.checkRange(h)
}

func (s *session) checkRange(h *header) refusal {
	if h.length == 0 {
		return refusal{proto.EINVAL, "length is zero"}
	}
	if h.length > s.info.MaxPayload {
		switch {
		case h.cmd == proto.CmdRead && s.structured:
			return refusal{proto.EOVERFLOW, "longer than the maximum payload"}
		case h.cmd == proto.CmdRead, h.cmd == proto.CmdWrite:
			return refusal{proto.EINVAL, "longer than the maximum payload"}
		}
	}
	if s.beyond(h) {
		if h.cmd == proto.CmdWrite || h.cmd == proto.CmdWriteZeroes {
			return refusal{proto.ENOSPC, "beyond the end of the export"}
		}
		return refusal{proto.EINVAL, "beyond the end of the export"}
	}
	if mask := uint64(s.info.MinBlock - 1); (h.off|uint64(h.length))&mask != 0 {
		return refusal{proto.EINVAL, "not aligned to the minimum block size"}
	}
	return refusal{}
}

// beyond reports whether the request's range extends past the export's end, as far as this connection knows that.
func (s *session) beyond(h *header) bool {
	size := uint64(s.info.Size)
	return h.off > size || uint64(h.length) > size-h.off
}

// validFlags returns the flags that a command may carry in this session. FUA is valid on every command, although it
// affects only writes, trims and zeroes. The specification asks for that, because clients set FUA everywhere.
func (s *session) validFlags(cmd uint16) uint16 {
	switch cmd {
	case proto.CmdRead:
		if s.structured {
			return proto.CmdFlagFUA | proto.CmdFlagDF
		}
	case proto.CmdWriteZeroes:
		if s.info.FastZero {
			return proto.CmdFlagFUA | proto.CmdFlagNoHole | proto.CmdFlagFastZero
		}
		return proto.CmdFlagFUA | proto.CmdFlagNoHole
	case proto.CmdBlockStatus:
		return proto.CmdFlagFUA | proto.CmdFlagReqOne
	}
	return proto.CmdFlagFUA
}

// transmissionFlags returns the flags that advertise the export's features to the client. It includes only features
// that this package's tests cover.
func (s *session) transmissionFlags() uint16 {
	f := proto.FlagHasFlags | proto.FlagSendFlush | proto.FlagSendFUA | proto.FlagSendCache
	if s.structured {
		f |= proto.FlagSendDF
	}
	if s.info.ReadOnly {
		f |= proto.FlagReadOnly
	} else {
		f |= proto.FlagSendTrim | proto.FlagSendWriteZeroes
		if s.info.FastZero {
			f |= proto.FlagSendFastZero
		}
	}
	if s.info.Rotational {
		f |= proto.FlagRotational
	}
	if s.info.MultiConn {
		f |= proto.FlagCanMultiConn
	}
	return f
}

// settle fills the defaults of an Info and reports whether its sizes obey the specification, "Size constraints".
func (i *Info) settle() bool {
	i.MinBlock = cmp.Or(i.MinBlock, 1)
	i.PreferredBlock = cmp.Or(i.PreferredBlock, max(4096, i.MinBlock))
	i.MaxPayload = min(cmp.Or(i.MaxPayload, MaxPayloadDefault), MaxPayloadDefault)
	power2 := func(n uint32) bool { return bits.OnesCount32(n) == 1 }
	return i.Size >= 0 && power2(i.MinBlock) && i.MinBlock <= 1<<16 && power2(i.PreferredBlock) &&
		i.PreferredBlock >= max(512, i.MinBlock) && i.MaxPayload >= i.PreferredBlock && i.MaxPayload%i.MinBlock == 0
}

// request is an NBD request that the disk is working on. Requests are pooled. For a write, trim or zero, the disk holds
// a pointer to the field w.
type request struct {
	header
	conn *conn
	cost int64 // the bytes of quota that the request holds
	w    Write
	buf  *buffer // the data buffer of a READ that has to wait; nil for other requests
	// batched marks a READ that went to ReadBatcher.QueueRead. The disk decides when its reply is sent.
	batched bool
}

var requests = sync.Pool{}

func newRequest(c *conn, h *header, cost int64) *request {
	r, _ := requests.Get().(*request)
	if r == nil {
		r = &request{}
		r.w.Done = r.done // bind the method value once, so that a write allocates nothing
	}
	r.header = *h
	r.conn = c
	r.cost = cost
	return r
}

// free returns the request to the pool; its last user calls it.
func (r *request) free() {
	r.conn = nil
	r.w.Data = nil
	r.buf = nil
	r.batched = false
	requests.Put(r)
}

package nbdclient

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// BlockStatus asks for the Extents from a Request's offset on. It needs Handshake.SelectAllocation.
const BlockStatus = Cmd(proto.CmdBlockStatus)

// extentsMax is the specification's bound for the extents of one reply.
const extentsMax = 1 << 20

// Extent is a run of consecutive bytes of an export, as a BlockStatus reply describes it.
type Extent struct {
	Len  int64 // bytes, more than 0
	Zero bool  // it is known to read as zeroes
}

// SelectAllocation enables BlockStatus on the export that Go opens next. It must follow StructuredReplies.
func (h *Handshake) SelectAllocation(name string) error {
	data := append(binary.BigEndian.AppendUint32(nil, uint32(len(name))), name...)
	data = binary.BigEndian.AppendUint32(data, 1) // the number of queries
	data = append(binary.BigEndian.AppendUint32(data, uint32(len(proto.ContextAllocation))), proto.ContextAllocation...)
	selected := false
	err := h.option(proto.OptSetMetaContext, data, func(kind uint32, data []byte) error {
		selected = kind == proto.RepMetaContext && len(data) > 4 && string(data[4:]) == proto.ContextAllocation
		if !selected {
			return fmt.Errorf("%w: answer %d of %d bytes about %s", ErrProtocol, kind, len(data), proto.ContextAllocation)
		}
		return nil
	})
	if err == nil && !selected {
		return errors.New("the server does not report allocation (which ranges hold data)")
	}
	return err
}

// extents reads a chunk of n bytes that answers a BlockStatus.
func (c *Conn) extents(r *Request, n int64) error {
	if n < 12 || n%8 != 4 || n/8 > extentsMax || r.Extents != nil {
		return fmt.Errorf("%w: block status of %d bytes, or a second one", ErrProtocol, n)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(c.in, b); err != nil {
		return fmt.Errorf("read block status: %w", err)
	}
	left := r.Len
	for b = b[4:]; len(b) > 0; b = b[8:] { // skip the context id, because only one context is selected
		e := Extent{Len: min(left, int64(binary.BigEndian.Uint32(b))), Zero: binary.BigEndian.Uint32(b[4:])&proto.StateZero != 0}
		if e.Len == 0 {
			return fmt.Errorf("%w: an extent is empty, or outside the request", ErrProtocol)
		}
		r.Extents = append(r.Extents, e)
		left -= e.Len
	}
	return nil
}

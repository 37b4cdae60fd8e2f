// Package nbdclient implements the client side of NBD.
//
// It handles one connection and starts no goroutine. The caller sets timeouts, through the net.Conn's
// deadlines, and decides which requests to resend elsewhere when the connection ends:
//
//	Greet → StartTLS → StructuredReplies → Info → Go → Send, Recv, …
//
// Each answer is checked before anything is allocated for it or taken from it. A server that breaks the
// protocol causes an error, never data.
package nbdclient

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

const (
	// answerMax bounds one reply to an option, in bytes. It leaves room for the specification's longest string and
	// more.
	answerMax = 16 << 10
	// answersMax bounds the replies to one option. A server sends one for each piece of information, and a final one.
	answersMax = 64
	// bufferBytes is how much is read or written in one system call where requests are small.
	bufferBytes = 64 << 10
)

// ErrProtocol is wrapped by the errors of a server that breaks the protocol, or speaks another one.
var ErrProtocol = errors.New("the server breaks the NBD protocol")

// Refusal is a server's error reply to an option.
type Refusal struct {
	Kind RefusalKind
	Text string
}

// RefusalKind says why the server has refused an option. Its values are the specification's error reply types.
type RefusalKind uint32

// The refusals that a program can do something about.
const (
	Unsupported   = RefusalKind(proto.RepErrUnsup)
	NotPermitted  = RefusalKind(proto.RepErrPolicy)
	TLSRequired   = RefusalKind(proto.RepErrTLSReqd)
	UnknownExport = RefusalKind(proto.RepErrUnknown)
)

// Error returns the reply type and the server's message.
func (e *Refusal) Error() string {
	return fmt.Sprintf("refused (NBD error %d): %q", uint32(e.Kind)&^proto.RepErrBit, e.Text)
}

// Export is a server's description of an export.
type Export struct {
	Name  string // the server's name for it, or ""
	Size  int64  // bytes
	Flags uint16 // transmission flags, as the kernel's driver takes them

	Description string // free text; "" if the server has none

	// A request must cover whole blocks of BlockBytesMin, and a Read or Write at most BlockBytesMax. Both are 0 unless
	// the client has called ObeyBlockSizes and the server has named them.
	BlockBytesMin, BlockBytesMax int64
}

// ReadOnly reports whether the server refuses writes.
func (e Export) ReadOnly() bool { return e.Flags&proto.FlagReadOnly != 0 }

// Handshake is a connection on which no export is open yet.
type Handshake struct {
	raw, conn  net.Conn // raw is the connection as dialed; conn is the same, or TLS on top of it
	in         *bufio.Reader
	structured bool
	blockSizes bool // ask the server for its block sizes; set by ObeyBlockSizes
}

// Greet reads the server's greeting and answers it.
func Greet(conn net.Conn) (*Handshake, error) {
	h := &Handshake{raw: conn, conn: conn, in: bufio.NewReaderSize(conn, bufferBytes)}
	var b [proto.GreetingLen]byte
	if _, err := io.ReadFull(h.in, b[:]); err != nil {
		return nil, fmt.Errorf("read greeting: %w", err)
	}
	if binary.BigEndian.Uint64(b[:]) != proto.MagicInit || binary.BigEndian.Uint64(b[8:]) != proto.MagicOption {
		return nil, fmt.Errorf("%w: not an NBD server (newstyle)", ErrProtocol)
	}
	// Set only the flags that the server offers.
	flags := binary.BigEndian.Uint16(b[16:]) & (proto.FlagFixedNewstyle | proto.FlagNoZeroes)
	if flags&proto.FlagFixedNewstyle == 0 {
		return nil, fmt.Errorf("%w: the server is older than the fixed newstyle negotiation", ErrProtocol)
	}
	if _, err := conn.Write(binary.BigEndian.AppendUint32(nil, uint32(flags))); err != nil {
		return nil, fmt.Errorf("answer greeting: %w", err)
	}
	return h, nil
}

// StartTLS continues under TLS.
func (h *Handshake) StartTLS(ctx context.Context, conf *tls.Config) error {
	if err := h.option(proto.OptStartTLS, nil, nothing); err != nil {
		return fmt.Errorf("start TLS: %w", err)
	}
	if n := h.in.Buffered(); n > 0 { // injected plain text must not pass as sent under TLS
		return fmt.Errorf("start TLS: %w: %d bytes of plain text follow", ErrProtocol, n)
	}
	secure := tls.Client(h.raw, conf)
	if err := secure.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("start TLS: %w", err)
	}
	h.in = bufio.NewReaderSize(secure, bufferBytes)
	h.conn = secure
	return nil
}

// StructuredReplies asks for replies that leave out zeroes and give errors a text. A server without
// them continues with simple ones.
func (h *Handshake) StructuredReplies() error {
	err := h.option(proto.OptStructuredReply, nil, nothing)
	if no, ok := errors.AsType[*Refusal](err); ok && no.Kind == Unsupported {
		return nil
	}
	h.structured = err == nil
	return err
}

// ObeyBlockSizes makes Info and Go ask for the server's block sizes. The caller thereby promises to obey them.
func (h *Handshake) ObeyBlockSizes() { h.blockSizes = true }

// Info asks about an export and opens nothing.
func (h *Handshake) Info(name string) (Export, error) { return h.export(proto.OptInfo, name) }

// Go opens an export, which ends the handshake, and returns the connection for requests.
func (h *Handshake) Go(name string) (*Conn, error) {
	export, err := h.export(proto.OptGo, name)
	if err != nil {
		return nil, err
	}
	return newConn(h, export), nil
}

func (h *Handshake) export(option uint32, name string) (e Export, err error) {
	data := binary.BigEndian.AppendUint32(nil, uint32(len(name)))
	data = append(data, name...)
	items := []uint16{proto.InfoDescription, proto.InfoName} // the server sends InfoExport unasked
	if h.blockSizes {
		items = append(items, proto.InfoBlockSize)
	}
	data = binary.BigEndian.AppendUint16(data, uint16(len(items)))
	for _, item := range items {
		data = binary.BigEndian.AppendUint16(data, item)
	}
	sized := false
	err = h.option(option, data, func(kind uint32, data []byte) error {
		if kind != proto.RepInfo || len(data) < 2 {
			return fmt.Errorf("%w: answer %d of %d bytes about an export", ErrProtocol, kind, len(data))
		}
		switch binary.BigEndian.Uint16(data) {
		case proto.InfoDescription:
			e.Description = string(data[2:])
		case proto.InfoName:
			e.Name = string(data[2:])
		case proto.InfoBlockSize:
			if h.blockSizes {
				return e.setBlockSizes(data[2:])
			}
		case proto.InfoExport:
			if len(data) != 12 {
				return fmt.Errorf("%w: %d bytes about an export", ErrProtocol, len(data))
			}
			size := binary.BigEndian.Uint64(data[2:])
			if size == 0 || size > math.MaxInt64 {
				return fmt.Errorf("%w: the export has %d bytes", ErrProtocol, size)
			}
			sized = true
			e.Size = int64(size)
			e.Flags = binary.BigEndian.Uint16(data[10:])
		}
		return nil
	})
	if err == nil && !sized {
		err = fmt.Errorf("%w: the server does not report the export's size", ErrProtocol)
	}
	return e, err
}

// setBlockSizes parses the data of NBD_INFO_BLOCK_SIZE, and stores its minimum and maximum. It ignores the preferred
// size.
func (e *Export) setBlockSizes(data []byte) error {
	const largestMinimum = 64 << 10 // by the specification
	if len(data) != 12 {
		return fmt.Errorf("%w: %d bytes about block sizes", ErrProtocol, len(data))
	}
	least := int64(binary.BigEndian.Uint32(data))
	most := int64(binary.BigEndian.Uint32(data[8:]))
	if least == 0 || least&(least-1) != 0 || least > min(most, largestMinimum) {
		return fmt.Errorf("%w: blocks of %d to %d bytes", ErrProtocol, least, most)
	}
	e.BlockBytesMin = least
	e.BlockBytesMax = most
	return nil
}

// nothing is the reply handler for options that allow only an ACK or an error.
func nothing(kind uint32, data []byte) error {
	return fmt.Errorf("%w: answer %d of %d bytes to an option that has none", ErrProtocol, kind, len(data))
}

// option sends an option and passes each reply but the last to take. It returns an error reply as a *Refusal.
func (h *Handshake) option(option uint32, data []byte, take func(kind uint32, data []byte) error) error {
	b := binary.BigEndian.AppendUint64(nil, proto.MagicOption)
	b = binary.BigEndian.AppendUint32(b, option)
	b = binary.BigEndian.AppendUint32(b, uint32(len(data)))
	if _, err := h.conn.Write(append(b, data...)); err != nil {
		return fmt.Errorf("send option %d: %w", option, err)
	}
	for range answersMax {
		kind, data, err := h.answer(option)
		switch {
		case err != nil:
			return err
		case kind == proto.RepAck:
			return nil
		case kind&proto.RepErrBit != 0:
			return &Refusal{RefusalKind(kind), string(data)}
		}
		if err := take(kind, data); err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: it answers option %d without end", ErrProtocol, option)
}

func (h *Handshake) answer(option uint32) (kind uint32, data []byte, err error) {
	var b [proto.OptReplyLen]byte
	if _, err := io.ReadFull(h.in, b[:]); err != nil {
		return 0, nil, fmt.Errorf("read answer to option %d: %w", option, err)
	}
	n := binary.BigEndian.Uint32(b[16:])
	if binary.BigEndian.Uint64(b[:]) != proto.MagicOptReply || binary.BigEndian.Uint32(b[8:]) != option || n > answerMax {
		return 0, nil, fmt.Errorf("%w: answer % x to option %d", ErrProtocol, b, option)
	}
	data = make([]byte, n)
	if _, err := io.ReadFull(h.in, data); err != nil {
		return 0, nil, fmt.Errorf("read answer to option %d: %w", option, err)
	}
	return binary.BigEndian.Uint32(b[12:]), data, nil
}

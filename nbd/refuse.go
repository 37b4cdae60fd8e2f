package nbd

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// refusedOptionsMax bounds the options that Refuse answers. Clients give up after a handful.
const refusedOptionsMax = 16

// Refuse greets a client that may not use the server at all, and denies its options with a reason that the client
// can show. It needs no Server, and counts against no limit. The caller sets a deadline and closes sock.
func Refuse(sock io.ReadWriter, reason string) error {
	reason = reason[:min(len(reason), proto.StringMax)]
	if _, err := sock.Write(greeting()); err != nil {
		return fmt.Errorf("greet: %w", err)
	}
	var b [proto.OptionLen]byte
	if _, err := io.ReadFull(sock, b[:proto.ClientFlagsLen]); err != nil {
		return fmt.Errorf("read client flags: %w", err)
	}
	for range refusedOptionsMax {
		if _, err := io.ReadFull(sock, b[:]); err != nil {
			return fmt.Errorf("read option: %w", err)
		}
		opt := binary.BigEndian.Uint32(b[8:])
		length := binary.BigEndian.Uint32(b[12:])
		if binary.BigEndian.Uint64(b[:]) != proto.MagicOption || length > maxOptionBytes {
			return fmt.Errorf("read option: %w", ErrProtocol)
		}
		if opt == proto.OptExportName || opt == proto.OptAbort { // EXPORT_NAME has no error reply, so just close
			return nil
		}
		if _, err := io.CopyN(io.Discard, sock, int64(length)); err != nil {
			return fmt.Errorf("read option %d: %w", opt, err)
		}
		typ := uint32(proto.RepErrUnsup) // call extensions unsupported, so that the client goes on to an option whose error it shows
		if opt == proto.OptGo || opt == proto.OptInfo || opt == proto.OptList || opt == proto.OptStartTLS {
			typ = proto.RepErrPolicy
		}
		if _, err := sock.Write(appendOptionReply(nil, opt, typ, reason)); err != nil {
			return fmt.Errorf("answer option %d: %w", opt, err)
		}
	}
	return nil
}

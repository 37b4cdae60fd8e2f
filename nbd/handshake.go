package nbd

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// handshake is the state of a negotiation. Everything the client has negotiated is wiped at STARTTLS.
type handshake struct {
	fixed    bool // the client speaks fixed newstyle
	noZeroes bool
	deadline time.Time
	attached bool // negotiation succeeded
	reply    []byte
	asksName bool // the GO that is being answered requests NBD_INFO_NAME

	metaSet    []string // the metadata contexts that SET_META_CONTEXT selected
	metaExport string   // the export name for which metaSet was selected
}

// negotiate runs the handshake phase: the greeting, the client's flags, and then options until one opens an export. If
// it returns nil, the connection is in the transmission phase, with c.session and c.disk set.
func (c *conn) negotiate() error {
	if err := c.restartDeadline(); err != nil {
		return err
	}
	if err := c.greet(); err != nil {
		return err
	}
	for n := 0; !c.attached; n++ {
		if n == c.server.limits.MaxOptions {
			return fmt.Errorf("negotiate: %d options without an end: %w", n, ErrLimit)
		}
		if err := c.restartDeadline(); err != nil {
			return err
		}
		if err := c.in.fill(proto.OptionLen); err != nil {
			return fmt.Errorf("read option %d: %w", n, c.ended(err))
		}
		b := c.in.take(proto.OptionLen)
		if binary.BigEndian.Uint64(b) != proto.MagicOption {
			return fmt.Errorf("read option %d: wrong magic: %w", n, ErrProtocol)
		}
		if err := c.option(binary.BigEndian.Uint32(b[8:]), binary.BigEndian.Uint32(b[12:])); err != nil {
			return c.ended(err)
		}
	}
	if err := c.in.conn.SetDeadline(time.Time{}); err != nil {
		err = fmt.Errorf("clear handshake deadline: %w", err)
		_ = c.disk.Close() // no request has reached the disk, so an error does not matter
		c.server.leave(c)
		return c.ended(err)
	}
	return nil
}

// restartDeadline restarts the handshake timeout for the next option.
func (c *conn) restartDeadline() error {
	c.deadline = time.Now().Add(c.server.limits.HandshakeTimeout)
	if err := c.in.conn.SetDeadline(c.deadline); err != nil {
		return fmt.Errorf("set handshake deadline: %w", c.ended(err))
	}
	return nil
}

func greeting() []byte {
	b := binary.BigEndian.AppendUint64(nil, proto.MagicInit)
	b = binary.BigEndian.AppendUint64(b, proto.MagicOption)
	return binary.BigEndian.AppendUint16(b, proto.FlagFixedNewstyle|proto.FlagNoZeroes)
}

func (c *conn) greet() error {
	if _, err := c.sock.Write(greeting()); err != nil {
		return fmt.Errorf("greet: %w", c.ended(err))
	}
	if err := c.in.fill(proto.ClientFlagsLen); err != nil {
		return fmt.Errorf("read client flags: %w", c.ended(err))
	}
	flags := binary.BigEndian.Uint32(c.in.take(proto.ClientFlagsLen))
	if flags&^uint32(proto.FlagFixedNewstyle|proto.FlagNoZeroes) != 0 {
		return fmt.Errorf("read client flags: unknown flags %#x: %w", flags, ErrProtocol)
	}
	c.fixed = flags&uint32(proto.FlagFixedNewstyle) != 0
	c.noZeroes = flags&uint32(proto.FlagNoZeroes) != 0
	return nil
}

// option reads the data of one handshake option, and answers the option. An error ends the connection.
func (c *conn) option(opt, length uint32) error {
	if !c.fixed && opt != proto.OptExportName {
		return fmt.Errorf("option %d from a client without fixed newstyle: %w", opt, ErrProtocol)
	}
	if length > maxOptionBytes {
		return c.skipOption(opt, length)
	}
	if c.in.buffered() < int(length) {
		ackNow(c.raw)
	}
	if err := c.in.fill(int(length)); err != nil {
		return fmt.Errorf("read %d bytes of option %d: %w", length, opt, err)
	}
	data := c.in.take(int(length))
	c.reply = c.reply[:0]

	if c.server.tlsMode == TLSRequire && !c.client.TLS {
		switch opt {
		case proto.OptStartTLS, proto.OptAbort:
		case proto.OptExportName:
			return fmt.Errorf("export name without TLS: %w", ErrTLSRequired)
		default:
			return c.answerOption(opt, proto.RepErrTLSReqd, "this server requires TLS")
		}
	}
	switch opt {
	case proto.OptExportName:
		return c.optExportName(data)
	case proto.OptAbort:
		_ = c.answerOption(opt, proto.RepAck, "") // the client may already have closed the connection
		return errDisconnect
	case proto.OptList:
		return c.optList(data)
	case proto.OptStartTLS:
		return c.optStartTLS(data)
	case proto.OptInfo, proto.OptGo:
		return c.optGo(opt, data)
	case proto.OptStructuredReply:
		if len(data) > 0 {
			return c.answerOption(opt, proto.RepErrInvalid, "the option takes no data")
		}
		c.structured = true
		return c.answerOption(opt, proto.RepAck, "")
	case proto.OptListMetaContext, proto.OptSetMetaContext:
		return c.optMetaContext(opt, data)
	}
	return c.answerOption(opt, proto.RepErrUnsup, "option not supported")
}

// skipOption discards the data of an option that is longer than maxOptionBytes, and answers with an error.
func (c *conn) skipOption(opt, length uint32) error {
	if length > maxOptionSkip || opt == proto.OptExportName {
		return fmt.Errorf("option %d of %d bytes: %w", opt, length, ErrLimit)
	}
	if err := c.in.discard(int64(length)); err != nil {
		return fmt.Errorf("skip %d bytes of option %d: %w", length, opt, err)
	}
	c.reply = c.reply[:0]
	if c.server.tlsMode == TLSRequire && !c.client.TLS {
		return c.answerOption(opt, proto.RepErrTLSReqd, "this server requires TLS")
	}
	if opt == proto.OptSetMetaContext {
		c.metaSet = nil // a SET_META_CONTEXT that fails also clears the earlier selection
	}
	return c.answerOption(opt, proto.RepErrTooBig, "option too long")
}

// appendReply buffers one option reply, to be sent with the final one.
func (c *conn) appendReply(opt, typ uint32, data ...string) {
	c.reply = appendOptionReply(c.reply, opt, typ, data...)
}

// appendOptionReply encodes one option reply:
//
//	 0               8        12       16       20
//	+---------------+--------+--------+--------+
//	| magic         | option | type   | length | then length bytes
//	+---------------+--------+--------+--------+
func appendOptionReply(b []byte, opt, typ uint32, data ...string) []byte {
	n := 0
	for _, d := range data {
		n += len(d)
	}
	b = binary.BigEndian.AppendUint64(b, proto.MagicOptReply)
	b = binary.BigEndian.AppendUint32(b, opt)
	b = binary.BigEndian.AppendUint32(b, typ)
	b = binary.BigEndian.AppendUint32(b, uint32(n))
	for _, d := range data {
		b = append(b, d...)
	}
	return b
}

// answerOption sends the final reply of an option, after the buffered ones.
func (c *conn) answerOption(opt, typ uint32, text string) error {
	c.appendReply(opt, typ, text)
	if _, err := c.in.conn.Write(c.reply); err != nil {
		return fmt.Errorf("answer option %d: %w", opt, err)
	}
	return nil
}

// ask runs call, which calls a method of Exports, and extends the handshake deadline by the time that it took. So a
// slow Exports does not make the client time out.
func (c *conn) ask(call func() error) error {
	start := time.Now()
	err := call()
	c.deadline = c.deadline.Add(time.Since(start))
	if e := c.in.conn.SetDeadline(c.deadline); e != nil && err == nil {
		err = fmt.Errorf("set handshake deadline: %w", e)
	}
	return err
}

package nbd

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// optExportName opens an export for an old client. This option has no error reply, so an error closes the
// connection.
func (c *conn) optExportName(data []byte) error {
	name := string(data)
	if !validName(name) {
		return fmt.Errorf("export name of %d bytes: %w", len(data), ErrProtocol)
	}
	if err := c.open(name); err != nil {
		return fmt.Errorf("open export %q: %w", name, err)
	}
	b := binary.BigEndian.AppendUint64(nil, uint64(c.info.Size))
	b = binary.BigEndian.AppendUint16(b, c.transmissionFlags())
	if !c.noZeroes {
		b = append(b, make([]byte, proto.ZeroesLen)...)
	}
	if _, err := c.in.conn.Write(b); err != nil {
		c.unopen()
		return fmt.Errorf("answer export name %q: %w", name, err)
	}
	c.attached = true
	return nil
}

func (c *conn) optList(data []byte) error {
	if len(data) > 0 {
		return c.answerOption(proto.OptList, proto.RepErrInvalid, "the option takes no data")
	}
	var names []string
	err := c.ask(func() (err error) {
		names, err = c.server.exports.List(c.ctx, c.client)
		return err
	})
	if err != nil {
		return c.refuseOption(proto.OptList, "", err)
	}
	if len(names) > maxListed {
		c.log.Warn("list: too many exports for one reply", "exports", len(names), "listed", maxListed)
		names = names[:maxListed]
	}
	for _, n := range names {
		if validName(n) {
			c.appendReply(proto.OptList, proto.RepServer, string(binary.BigEndian.AppendUint32(nil, uint32(len(n)))), n)
		}
	}
	return c.answerOption(proto.OptList, proto.RepAck, "")
}

// goRequest is the data of INFO and GO.
type goRequest struct {
	name  string
	infos []uint16
}

func parseGo(data []byte) (g goRequest, ok bool) {
	name, rest, ok := cutString(data)
	if !ok || len(rest) < 2 {
		return g, false
	}
	n := int(binary.BigEndian.Uint16(rest))
	rest = rest[2:]
	if len(rest) != 2*n {
		return g, false
	}
	g.name = name
	for ; len(rest) > 0; rest = rest[2:] {
		g.infos = append(g.infos, binary.BigEndian.Uint16(rest))
	}
	return g, validName(name)
}

// AsksName reports whether the client will be told Info.Name, because it has asked for it. Call it only from Exports.Open.
func (c *Client) AsksName() bool { return c.conn != nil && c.conn.asksName }

// optGo answers NBD_OPT_INFO and NBD_OPT_GO. A successful GO opens the export and begins the transmission phase.
func (c *conn) optGo(opt uint32, data []byte) error {
	g, ok := parseGo(data)
	if !ok {
		return c.answerOption(opt, proto.RepErrInvalid, "malformed option")
	}
	s := c.session
	var err error
	if opt == proto.OptGo {
		c.asksName = slices.Contains(g.infos, proto.InfoName)
		err = c.open(g.name)
		c.asksName = false
		s = c.session
	} else {
		s.info, err = c.describe(g.name)
	}
	if err != nil {
		return c.refuseOption(opt, g.name, err)
	}
	c.appendInfos(opt, &g, &s)
	if err := c.answerOption(opt, proto.RepAck, ""); err != nil {
		if opt == proto.OptGo {
			c.unopen()
		}
		return err
	}
	c.attached = opt == proto.OptGo
	return nil
}

// appendInfos adds the information items: EXPORT always, the others when asked for. Block sizes are also sent
// unrequested if they differ from the defaults.
func (c *conn) appendInfos(opt uint32, g *goRequest, s *session) {
	item := func(info uint16, rest ...byte) {
		c.appendReply(opt, proto.RepInfo, string(append(binary.BigEndian.AppendUint16(nil, info), rest...)))
	}
	b := binary.BigEndian.AppendUint64(nil, uint64(s.info.Size))
	item(proto.InfoExport, binary.BigEndian.AppendUint16(b, s.transmissionFlags())...)
	if slices.Contains(g.infos, proto.InfoName) {
		item(proto.InfoName, []byte(s.info.Name)...)
	}
	if slices.Contains(g.infos, proto.InfoDescription) && s.info.Description != "" {
		item(proto.InfoDescription, []byte(s.info.Description)...)
	}
	if slices.Contains(g.infos, proto.InfoBlockSize) || s.info.MinBlock > 1 || s.info.MaxPayload < MaxPayloadDefault {
		b := binary.BigEndian.AppendUint32(nil, s.info.MinBlock)
		b = binary.BigEndian.AppendUint32(b, s.info.PreferredBlock)
		item(proto.InfoBlockSize, binary.BigEndian.AppendUint32(b, s.info.MaxPayload)...)
	}
}

// describe gets an export's Info from Exports.Describe, fills in its defaults and validates it.
func (c *conn) describe(name string) (info Info, err error) {
	err = c.ask(func() (err error) {
		info, err = c.server.exports.Describe(c.ctx, c.client, name)
		return err
	})
	if err == nil {
		err = c.settle(&info, name)
	}
	return info, err
}

// open calls Exports.Open, and stores the export's disk, Info and selected metadata contexts in the connection.
func (c *conn) open(name string) error {
	if err := c.server.enter(c); err != nil {
		return err
	}
	err := c.ask(func() (err error) {
		c.disk, c.info, err = c.server.exports.Open(c.ctx, c.client, name)
		return err
	})
	if err == nil {
		err = c.settle(&c.info, name)
	}
	if err == nil {
		c.use(c.disk)
		err = c.server.attach(c)
	}
	if err != nil {
		c.unopen()
		return err
	}
	if c.metaExport == name {
		c.contexts = c.metaSet
	}
	return nil
}

// use makes d the connection's disk, and notes which optional interfaces d implements.
func (c *conn) use(d Disk) {
	c.disk = d
	c.suspension.disk = nil
	c.now, _ = d.(NowReader)
	c.starter, _ = d.(ReadStarter)
	c.batcher, _ = d.(ReadBatcher)
	c.sendReplies = c.out.flush
	c.grower, _ = d.(Grower)
	if s, ok := d.(Suspender); ok && s.Suspendable() && c.raw != nil && !c.client.TLS {
		c.suspension.disk = s
	}
}

// unopen closes the disk and gives up the connection's place among the server's clients, after an open that was never
// confirmed to the client.
func (c *conn) unopen() {
	c.server.leave(c)
	if c.disk == nil {
		return
	}
	if err := c.disk.Close(); err != nil {
		c.log.Warn("close export", "export", c.info.Name, "err", err)
	}
	c.use(nil)
}

func (c *conn) settle(info *Info, name string) error {
	info.Name = cmp.Or(info.Name, name)
	if !info.settle() || !validName(info.Name) || len(info.Description) > proto.StringMax {
		return fmt.Errorf("export %q: its sizes or strings violate the NBD specification: %+v", name, *info)
	}
	return nil
}

// refuseOption sends the error reply to an option that Exports has refused. For an error such as ErrHang it sends
// nothing, and returns err so that the connection closes. It reveals the error's text only if the error is meant for
// clients.
func (c *conn) refuseOption(opt uint32, name string, err error) error {
	if forbidsReply(err) || errors.Is(err, ErrServerClosed) {
		return err
	}
	c.reply = c.reply[:0]
	typ := proto.RepErrUnknown
	text := "the export is not available"
	switch {
	case errors.Is(err, ErrNotPermitted):
		typ = proto.RepErrPolicy
		text = err.Error()
	case errors.Is(err, ErrTLSRequired) && !c.client.TLS:
		typ = proto.RepErrTLSReqd
		text = "the export requires TLS"
	case errors.Is(err, ErrUnknownExport):
		text = err.Error()
	case errors.Is(err, ErrLimit):
		typ = proto.RepErrPolicy
		text = "too many clients"
	}
	if skipped, ok := c.server.logLimit.allow(); ok {
		c.log.Warn("nbd export refused", "export", name, "option", opt, "err", err, "unlogged", skipped)
	}
	return c.answerOption(opt, typ, strings.ToValidUTF8(text[:min(len(text), 1024)], ""))
}

// cutString splits a string with a 32-bit length prefix off the front of b.
func cutString(b []byte) (s string, rest []byte, ok bool) {
	if len(b) < 4 {
		return "", nil, false
	}
	n := binary.BigEndian.Uint32(b)
	b = b[4:]
	if uint64(n) > uint64(len(b)) {
		return "", nil, false
	}
	return string(b[:n]), b[n:], true
}

// validName reports whether s is a valid string by the specification.
func validName(s string) bool {
	return len(s) <= proto.StringMax && utf8.ValidString(s) && !strings.ContainsRune(s, 0)
}

package nbd

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/nbd/internal/proto"
)

// Comes from: a client that queries an export's metadata. Does: negotiates metadata contexts, base:allocation
// and those of the program, and describes ranges in them. Goes to: Disk.Extents and MetaReader.

// MetaLister is an optional interface of Exports for metadata contexts other than base:allocation.
type MetaLister interface {
	// ListMeta returns the names of an export's own metadata contexts, each with its namespace, as in
	// "qemu:dirty-bitmap:monday". It is called only when a client looks for contexts other than base:allocation. If it
	// returns any, the export's Disk must be a MetaReader.
	ListMeta(ctx context.Context, c *Client, name string) ([]string, error)
}

// MetaReader is an optional interface of Disk that serves the contexts of MetaLister.
type MetaReader interface {
	// ReadMeta describes [off, off+n) in the named context from its beginning, with at most max marks; it may stop early.
	ReadMeta(ctx context.Context, name string, off, n int64, max int) ([]Mark, error)
}

// Mark is a run of bytes with the same flags, following the previous one. The context defines the flags.
type Mark struct {
	Len   int64
	Flags uint32
}

// AsksBlockStatus reports whether the client has selected a metadata context. Call it only from Exports.Open.
func (c *Client) AsksBlockStatus() bool { return c.conn != nil && len(c.conn.metaSet) > 0 }

// metaRequest is the data of LIST_META_CONTEXT and SET_META_CONTEXT.
type metaRequest struct {
	name    string
	queries []string
	tooMany bool
}

func parseMeta(data []byte) (m metaRequest, ok bool) {
	name, rest, ok := cutString(data)
	if !ok || len(rest) < 4 {
		return m, false
	}
	m.name = name
	n := binary.BigEndian.Uint32(rest)
	rest = rest[4:]
	m.tooMany = n > maxQueries
	if m.tooMany {
		return m, validName(name)
	}
	for range n {
		var q string
		q, rest, ok = cutString(rest)
		if !ok {
			return m, false
		}
		m.queries = append(m.queries, q)
	}
	return m, len(rest) == 0 && validName(name)
}

// asksFor reports whether the client's queries match the metadata context of that name. For LIST_META_CONTEXT, an empty
// list of queries matches every context, and a query that ends with a colon matches as a prefix. SET_META_CONTEXT needs
// the exact name.
func (m *metaRequest) asksFor(opt uint32, name string) bool {
	list := opt == proto.OptListMetaContext
	return list && len(m.queries) == 0 || slices.ContainsFunc(m.queries, func(q string) bool {
		return q == name || list && strings.HasSuffix(q, ":") && strings.HasPrefix(name, q)
	})
}

// beyondBase reports whether the client's queries may match a metadata context outside the specification's namespace
// "base:".
func (m *metaRequest) beyondBase(opt uint32) bool {
	return opt == proto.OptListMetaContext && len(m.queries) == 0 ||
		slices.ContainsFunc(m.queries, func(q string) bool { return strings.Contains(q, ":") && !strings.HasPrefix(q, "base:") })
}

func (c *conn) optMetaContext(opt uint32, data []byte) error {
	set := opt == proto.OptSetMetaContext
	if set {
		c.metaSet = nil // a SET_META_CONTEXT that fails also clears the earlier selection
	}
	if !c.structured {
		return c.answerOption(opt, proto.RepErrInvalid, "structured replies were not negotiated")
	}
	m, ok := parseMeta(data)
	switch {
	case !ok:
		return c.answerOption(opt, proto.RepErrInvalid, "malformed option")
	case m.tooMany:
		return c.answerOption(opt, proto.RepErrTooBig, "too many queries")
	}
	names, err := c.contextsOf(opt, &m)
	if err != nil {
		return c.refuseOption(opt, m.name, err)
	}
	for _, name := range names {
		id := uint32(0)
		if set {
			c.metaSet = append(c.metaSet, name)
			c.metaExport = m.name
			id = uint32(len(c.metaSet))
		}
		c.appendReply(opt, proto.RepMetaContext, string(binary.BigEndian.AppendUint32(nil, id)), name)
	}
	return c.answerOption(opt, proto.RepAck, "")
}

// contextsOf returns the export's contexts that match the queries.
func (c *conn) contextsOf(opt uint32, m *metaRequest) ([]string, error) {
	if _, err := c.describe(m.name); err != nil {
		return nil, err
	}
	names := []string{proto.ContextAllocation}
	if lister, ok := c.server.exports.(MetaLister); ok && m.beyondBase(opt) {
		err := c.ask(func() error {
			own, err := lister.ListMeta(c.ctx, c.client, m.name)
			names = append(names, own...)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !validName(name) || !m.asksFor(opt, name) }), nil
}

// statusBytes is the size of the largest BLOCK_STATUS chunk, in bytes.
const statusBytes = proto.ChunkLen + 4 + 8*maxExtents

// serveStatus answers BLOCK_STATUS: with a chunk for each context.
func (c *conn) serveStatus(r *request) {
	buf := getBuffer(statusBytes * len(c.contexts))
	b := buf.b[:0]
	for i, name := range c.contexts {
		marks, err := c.marks(r, name)
		if err != nil {
			buf.put()
			c.answer(r, err)
			return
		}
		b = appendStatus(b, &r.header, uint32(i+1), i == len(c.contexts)-1, marks)
	}
	c.out.push(piece{b: b, buf: buf, reqs: 1, cost: r.cost})
	r.free()
	c.out.kick()
}

// marks asks the disk to describe the range of a BLOCK_STATUS request in the named metadata context.
func (c *conn) marks(r *request, name string) ([]Mark, error) {
	limit := maxExtents
	if r.flags&proto.CmdFlagReqOne != 0 {
		limit = 1
	}
	if name != proto.ContextAllocation {
		disk, ok := c.disk.(MetaReader)
		if !ok {
			return nil, fmt.Errorf("context %q is listed, but the disk supports no metadata contexts", name)
		}
		return disk.ReadMeta(c.ctx, name, int64(r.off), int64(r.length), limit)
	}
	exts, err := c.disk.Extents(c.ctx, int64(r.off), int64(r.length), limit)
	marks := make([]Mark, len(exts))
	for i, e := range exts {
		marks[i].Len = e.Len
		if e.Hole {
			marks[i].Flags |= proto.StateHole
		}
		if e.Zero {
			marks[i].Flags |= proto.StateZero
		}
	}
	return marks, err
}

// appendStatus appends the BLOCK_STATUS chunk for one context.
//
// It brings the disk's marks into the form that the specification asks for: there is at least one descriptor, none is
// empty, neighbours with the same flags are joined, and the total length does not exceed the request.
func appendStatus(b []byte, h *header, id uint32, last bool, marks []Mark) []byte {
	limit := maxExtents
	if h.flags&proto.CmdFlagReqOne != 0 {
		limit = 1
	}
	flags := uint16(0)
	if last {
		flags = proto.ChunkFlagDone
	}
	head := len(b)
	b = appendChunk(b, flags, proto.ChunkBlockStatus, h.cookie, 0)
	b = binary.BigEndian.AppendUint32(b, id)
	left := int64(h.length)
	count := 0
	run := int64(0)
	state := uint32(0)
	put := func() {
		b = binary.BigEndian.AppendUint32(b, uint32(run))
		b = binary.BigEndian.AppendUint32(b, state)
		count++
	}
	for _, m := range marks {
		n := min(m.Len, left)
		if n <= 0 {
			continue
		}
		if run > 0 && m.Flags != state {
			if count == limit-1 {
				break
			}
			put()
			run = 0
		}
		run += n
		state = m.Flags
		left -= n
	}
	if run == 0 { // the disk has described nothing, so report the range as data, which is always a valid answer
		run = int64(h.length)
	}
	put()
	binary.BigEndian.PutUint32(b[head+16:], uint32(len(b)-head-proto.ChunkLen))
	return b
}

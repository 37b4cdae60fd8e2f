package peer

import (
	"errors"
	"fmt"
	"math"
	"net"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/detour"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the outbox. Does: makes frames, without re-encoding the records, and sends in each system call all control
// messages, the short frames that are ready, and one piece of a long frame. Goes to: the network.
//
// A write has about as many bytes as a piece, and the socket holds back half as many. A heartbeat waits only for those.

// writer is the state of a link's writing goroutine.
type writer struct {
	*Link
	work    work
	batch   wire.Writer // the next write
	data    int64       // the bytes of batch that the window holds
	ending  []frame     // the frames whose last byte is in batch
	long    []frame     // the frames that go in pieces, the oldest first; the window bounds them
	current wire.Writer // holds long[0], once its first piece is cut
	rest    wire.Pieces
	recs    []*record.Record // a spare slice for the records of a frame
	flat    []byte
}

// frame is one message with data.
type frame struct {
	from  source
	tag   uint64
	msg   wire.Message
	bytes int64            // an estimate, which the window holds
	recs  []*record.Record // taken from the volume; released once the frame is written
	own   bool             // recs are freed instead
}

// runWriter sends until the link is closed.
func (l *Link) runWriter() {
	w := writer{Link: l}
	for !w.work.closed {
		if err := w.writeBatch(); err != nil {
			l.Close(err.Error())
			return
		}
	}
}

// writeBatch waits for something to send, and makes one write.
func (w *writer) writeBatch() error {
	w.out.take(&w.work, len(w.long) == 0)
	piece := w.measure()
	for {
		w.addControl()
		if w.work.source == nil {
			break
		}
		if err := w.addData(piece); err != nil {
			return err
		}
		if int64(w.batch.Len()) >= min(piece/2, FrameBytes) {
			break
		}
		w.out.take(&w.work, false)
	}
	if len(w.long) > 0 && !w.work.closed {
		if err := w.addPiece(max(piece-int64(w.batch.Len()), piece/2)); err != nil {
			return err
		}
	}
	return w.flush()
}

// measure looks at the link's queue, and returns the size of a piece.
func (w *writer) measure() int64 {
	held, piece := w.window.Backlog()
	w.gauge.Sample(held)
	w.unsent.limit(piece / 2)
	if w.version < wire.PiecesVersion {
		return math.MaxInt64
	}
	return piece
}

func (w *writer) addControl() {
	for _, m := range w.work.control {
		if err := w.batch.Add(m.tag, m.msg); err != nil {
			w.links.cfg.Logger.Error("message not sent", "peer", w.server.id.String(), "err", err)
		}
	}
}

// addData takes one frame from the source whose turn it is, if that has one now.
func (w *writer) addData(piece int64) (err error) {
	var f frame
	switch s := w.work.source.(type) {
	case *cursor:
		f, err = w.frameOfCursor(s, w.work.at)
	case *flow:
		f = w.frameOfFlow(s)
	}
	switch {
	case err != nil || f.msg == nil:
		return err
	case f.bytes > piece:
		w.long = append(w.long, f)
		return nil
	}
	w.end(f)
	return encode(&w.batch, &f)
}

// frameOfFlow returns the flow's first message, or asks the window for a turn.
func (w *writer) frameOfFlow(f *flow) frame {
	first, turn := w.out.sizes(f)
	if f.kind == copyFlow {
		turn = first // the next message may have to wait for the cap, and would hold its room meanwhile
	}
	if first == 0 || w.delayCopy(f, first) || !w.hasTurn(f, first, turn) {
		return frame{}
	}
	m, ok := w.out.pop(f)
	if !ok {
		return frame{}
	}
	f.booked = false
	w.window.Take(m.tag, m.bytes, m.bytes)
	return frame{from: f, tag: m.tag, msg: m.msg, bytes: m.bytes}
}

// delayCopy parks a flow whose first message, of n bytes, must wait for the operator's cap on background copies.
func (w *writer) delayCopy(f *flow, n int64) bool {
	if f.kind != copyFlow || f.booked || w.links.cfg.CopyDelay == nil {
		return false
	}
	f.booked = true
	d := w.links.cfg.CopyDelay(n)
	if d > 0 {
		w.out.park(f)
		time.AfterFunc(d, f.sender.Wake)
	}
	return d > 0
}

// hasTurn reports whether the window admits n bytes of a source. If not, the source waits for a turn of the given size.
func (w *writer) hasTurn(s source, n, turn int64) bool {
	sender := &s.state().sender
	if w.links.windows.Admit(sender, n, w.window) {
		return true
	}
	w.out.park(s)
	w.links.windows.Await(sender, turn, w.window)
	return false
}

// frameOfCursor returns the next records of a volume, if they may be sent now.
//
// The records for a copy in sync have passed the window before they got their numbers. Those for any other copy wait for
// their turn here.
func (w *writer) frameOfCursor(c *cursor, at position) (frame, error) {
	tag := c.sender.Tag
	if c.turn == 0 && !isInSync(c.v, w.Peer()) && !w.window.Promised(tag) {
		c.turn = c.nextFrameBytes(at)
	}
	if c.turn > 0 && !w.hasTurn(c, c.turn, c.turn) {
		return frame{}, nil
	}
	f, replaces, err := w.readFrame(c, at)
	w.window.Take(tag, max(c.turn, replaces), f.bytes)
	if c.turn > 0 {
		c.turn = 0
		w.links.windows.EndTurn(&c.sender)
	}
	return f, err
}

// readFrame makes the frame at a cursor's position. It also returns the bytes of the records that the frame stands for,
// which a detour or compression makes differ from its own.
func (w *writer) readFrame(c *cursor, at position) (_ frame, replaces int64, _ error) {
	if d := c.v.CatchUpDelay(w.server.id, at.next); d > 0 {
		w.out.later(c, at, d)
		return frame{}, 0, nil
	}
	a, own, err := c.v.Frame(w.recs[:0], at.epoch, at.next, at.end)
	switch {
	case errors.Is(err, ErrEpoch):
		w.out.unstream(c.v)
		return frame{}, 0, nil
	case err != nil || a == nil:
		return frame{}, 0, err
	}
	w.recs = nil
	m, last := w.route(c.v, detour.Frame{To: w.Peer(), Append: a, End: at.end, Fleeting: own})
	w.out.advance(c, at, last+1)
	replaces = recordBytes(a.Records[:min(int(last-at.next)+1, len(a.Records))])
	c.recordSize = recordBytes(a.Records) / int64(len(a.Records))
	return frame{from: c, tag: c.sender.Tag, msg: m, bytes: messageBytes(m), recs: a.Records, own: own}, replaces, nil
}

// addPiece adds the next piece of the oldest long frame.
func (w *writer) addPiece(piece int64) error {
	f := &w.long[0]
	if w.rest.Left() == 0 {
		if err := encode(&w.current, f); err != nil {
			return err
		}
		w.rest = w.current.Pieces()
	}
	w.batch.AddPiece(&w.rest, int(piece))
	if w.rest.Left() > 0 {
		n := min(piece, f.bytes)
		f.bytes -= n
		w.data += n
		return nil
	}
	w.end(*f)
	*f = frame{}
	w.long = w.long[1:]
	return nil
}

func encode(to *wire.Writer, f *frame) error {
	if err := to.Add(f.tag, f.msg); err != nil {
		return fmt.Errorf("send a frame: %w", err)
	}
	if data, ok := f.msg.(*wire.ExtentData); ok {
		data.Free() // Add has copied the data
	}
	return nil
}

// end notes that the batch has the last byte of f.
func (w *writer) end(f frame) {
	w.data += f.bytes
	w.ending = append(w.ending, f)
	w.out.frameEnded(f.from)
}

// flush writes the batch, and releases what it has held.
func (w *writer) flush() (err error) {
	if w.batch.Len() == 0 {
		return nil
	}
	w.writing <- struct{}{}
	w.flat, err = w.write(&w.batch, w.flat)
	<-w.writing
	if err != nil {
		return errors.New(w.broke(err))
	}
	w.batch.Reset()
	if w.rest.Left() == 0 {
		w.current.Reset()
	}
	if w.data > 0 {
		w.window.Drained(w.data)
		w.data = 0
	}
	for i := range w.ending {
		w.release(&w.ending[i])
	}
	clear(w.ending)
	w.ending = w.ending[:0]
	return nil
}

func (w *writer) release(f *frame) {
	detour.Release(f.msg)
	for _, r := range f.recs {
		if f.own {
			r.Free()
		} else {
			r.Release()
		}
	}
	if f.recs != nil {
		clear(f.recs)
		w.recs = f.recs
	}
}

// write sends the contents of w in one system call. Connections without writev use flat as a scratch buffer. The
// caller holds l.writing.
func (l *Link) write(w *wire.Writer, flat []byte) ([]byte, error) {
	l.addHang(w)
	l.heartbeatMonitor.writes.Add(1)
	defer l.heartbeatMonitor.writes.Add(1)
	var err error
	if tcp, ok := l.conn.(*net.TCPConn); ok {
		bufs := net.Buffers(w.Buffers())
		_, err = bufs.WriteTo(tcp)
	} else {
		flat, err = writePieces(l.conn, w.Buffers(), flat)
	}
	if err != nil {
		return flat, fmt.Errorf("write to server %s: %w", l.server.id, err)
	}
	if cap(flat) > flatMax {
		flat = nil
	}
	return flat, nil
}

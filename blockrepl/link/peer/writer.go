package peer

import (
	"errors"
	"fmt"
	"net"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/detour"
	"github.com/blockrepl/blockrepl/journal/record"
)

// runWriter sends until the link is closed. It holds at most one frame of records.
func (l *Link) runWriter() {
	var (
		w     = wire.Writer{}
		queue []outgoing
		recs  []*record.Record
		own   bool // recs must be freed here
		flat  []byte
	)
	for {
		var c *cursor
		var at cursor
		var ok bool
		clear(queue)
		queue, c, at, ok = l.out.take(queue[:0])
		if !ok {
			return
		}
		w.Reset()
		for _, m := range queue {
			if err := w.Add(m.tag, m.msg); err != nil {
				l.links.cfg.Logger.Error("message not sent", "peer", l.server.id.String(), "err", err)
			}
			if data, ok := m.msg.(*wire.ExtentData); ok {
				data.Free() // w.Add has copied the data
			}
		}
		l.gauge.Sample()
		own = false
		if c != nil {
			var err error
			var sent wire.Message
			if sent, recs, own, err = l.addFrame(&w, c, at, recs); err != nil {
				l.Close(err.Error())
				return
			}
			queue = append(queue, outgoing{msg: sent})
		}
		if w.Len() == 0 {
			continue
		}
		var err error
		l.writing <- struct{}{}
		flat, err = l.write(&w, flat)
		<-l.writing
		if err != nil {
			l.Close(l.broke(err))
			return
		}
		for _, m := range queue {
			detour.Release(m.msg)
		}
		for _, r := range recs {
			if own {
				r.Free()
			} else {
				r.Release()
			}
		}
		clear(recs)
		recs = recs[:0]
	}
}

// addFrame adds one frame for a cursor's volume. It returns the frame's message, and the records that it has taken from
// the volume.
func (l *Link) addFrame(w *wire.Writer, c *cursor, at cursor, dst []*record.Record) (_ wire.Message, recs []*record.Record, own bool, err error) {
	if at.next > at.end || at.delay != nil {
		return nil, dst, false, nil
	}
	if d := at.v.CatchUpDelay(l.server.id, at.next); d > 0 {
		l.out.later(c, at, d)
		return nil, dst, false, nil
	}
	a, own, err := at.v.Frame(dst, at.epoch, at.next, at.end)
	switch {
	case errors.Is(err, ErrEpoch):
		l.out.unstream(at.v)
		return nil, dst, false, nil
	case err != nil || a == nil:
		return nil, dst, false, err
	}
	m, last := l.route(at.v, detour.Frame{To: l.Peer(), Append: a, End: at.end, Fleeting: own})
	if err := w.Add(at.v.Tag(), m); err != nil {
		return m, a.Records, own, fmt.Errorf("send records from %d: %w", at.next, err)
	}
	l.out.sent(c, at, last+1)
	return m, a.Records, own, nil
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

package nbd

import "github.com/blockrepl/blockrepl/nbd/internal/proto"

// answerWhole sends the data of a read in one piece.
func (c *conn) answerWhole(h *header, buf *buffer, cost int64) {
	c.out.pushWithHeader(func(b []byte) []byte { return c.appendReadHead(b, h) },
		piece{b: buf.b[:h.length], buf: buf, reqs: 1, cost: cost})
}

// answerSparse sends the data of a read, with runs of all-zero holeBlock blocks as holes.
//
// It inspects the data rather than the disk's extents. A block of real data is recognized by its first bytes, so the
// check costs almost nothing where it saves nothing. It also avoids a second query about a range that may be changing.
func (c *conn) answerSparse(h *header, buf *buffer, cost int64) {
	data := buf.b[:h.length]
	n, zero := sparseRun(data, h.off)
	switch {
	case n < len(data):
		c.out.push(c.sparsePieces(h, buf, cost)...)
	case zero:
		buf.put()
		c.out.small(func(b []byte) []byte { return appendHole(b, proto.ChunkFlagDone, h.cookie, h.off, len(data)) }, cost)
	default:
		c.answerWhole(h, buf, cost)
	}
}

// sparseRun returns the length of the first run of blocks in data that are all zero or all non-zero, and which of the
// two they are. off is the offset of data in the export; blocks are aligned to holeBlock.
func sparseRun(data []byte, off uint64) (n int, zero bool) {
	for n < len(data) {
		end := min(len(data), n+holeBlock-int((off+uint64(n))%holeBlock))
		z := isZero(data[n:end])
		if n > 0 && z != zero {
			break
		}
		n = end
		zero = z
	}
	return n, zero
}

// sparsePieces splits the data of a read into the data chunks and hole chunks of its reply. The chunk headers go into a
// separate buffer, so the data is sent without a copy.
func (c *conn) sparsePieces(h *header, buf *buffer, cost int64) []piece {
	data := buf.b[:h.length]
	const headMax = proto.ChunkLen + 12
	heads := getBuffer((len(data)/holeBlock + 2) * headMax)
	b := heads.b[:0]
	from := 0
	var ps []piece
	lastData := 0
	for at := 0; at < len(data); {
		n, zero := sparseRun(data[at:], h.off+uint64(at))
		flags := uint16(0)
		if at+n == len(data) {
			flags = proto.ChunkFlagDone
		}
		if zero {
			b = appendHole(b, flags, h.cookie, h.off+uint64(at), n)
		} else {
			b = appendData(b, flags, h.cookie, h.off+uint64(at), n)
			ps = append(ps, piece{b: b[from:]}, piece{b: data[at : at+n]})
			from = len(b)
			lastData = len(ps) - 1
		}
		at += n
	}
	lastHead := lastData - 1
	if from < len(b) { // the reply ends with a hole chunk
		ps = append(ps, piece{b: b[from:]})
		lastHead = len(ps) - 1
	}
	// Free each buffer with the last piece that uses it, and release the request's quota with the very last piece.
	ps[lastData].buf = buf
	ps[lastHead].buf = heads
	ps[len(ps)-1].reqs = 1
	ps[len(ps)-1].cost = cost
	return ps
}

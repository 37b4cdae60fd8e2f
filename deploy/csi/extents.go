package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// A kernel device does not reveal its holes, so the driver asks the server for the volume's extents.

// span is the bytes [lo, hi) of a volume.
type span struct{ lo, hi int64 }

// findAllocated calls found for each piece of the range within that the server does not know to be zero. It stops and
// reports true as soon as found returns true. A piece has at most pieceBytes.
func findAllocated(ctx context.Context, server client.Addr, export client.ExportName, within span, found func(span) (bool, error)) (bool, error) {
	raw, err := (&net.Dialer{Timeout: extentsWait}).DialContext(ctx, server.Network(), server.Target())
	if err != nil {
		return false, err
	}
	defer raw.Close()
	conn, err := openForExtents(raw, export.String())
	if err != nil {
		return false, err
	}
	for off := within.lo; off < within.hi; {
		extents, err := askExtents(raw, conn, span{off, min(within.hi, off+extentsBytes)})
		if err != nil {
			return false, fmt.Errorf("ask for the extents at byte %d: %w", off, err)
		}
		for _, e := range extents {
			for at := off; !e.Zero && at < off+e.Len; at += pieceBytes {
				if err := ctx.Err(); err != nil {
					return false, err
				}
				if stop, err := found(span{at, min(at+pieceBytes, off+e.Len)}); stop || err != nil {
					return stop, err
				}
			}
			off += e.Len
		}
	}
	_ = conn.Disconnect() // only a courtesy to the server; the connection is closed anyway
	return false, nil
}

func openForExtents(raw net.Conn, export string) (*nbdclient.Conn, error) {
	if err := raw.SetDeadline(time.Now().Add(extentsWait)); err != nil {
		return nil, err
	}
	h, err := nbdclient.Greet(raw)
	if err == nil {
		err = h.StructuredReplies()
	}
	if err == nil {
		err = h.SelectAllocation(export)
	}
	if err != nil {
		return nil, err
	}
	return h.Go(export)
}

// askExtents asks the NBD server for the allocation of the range s, and returns at least one extent, beginning at s.lo.
func askExtents(raw net.Conn, conn *nbdclient.Conn, s span) ([]nbdclient.Extent, error) {
	q := &nbdclient.Request{Cmd: nbdclient.BlockStatus, Off: s.lo, Len: s.hi - s.lo}
	err := raw.SetDeadline(time.Now().Add(extentsWait))
	if err == nil {
		err = conn.Do(q)
	}
	return q.Extents, err
}

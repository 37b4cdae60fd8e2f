package attach

import (
	"bytes"
	"context"
	"fmt"
	"net"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

const (
	statusBytes = 1 << 30 // asked for in one request for the block status
	scanBytes   = 1 << 20 // read in one request
)

// IsAllZeroes reports whether the volume holds only zeroes. It reads only the ranges that the server does not know to be
// zeroes, over a connection of its own, because the kernel's driver cannot ask for these.
func (h *Held) IsAllZeroes(ctx context.Context) (bool, error) {
	a := h.attachment
	return isAllZeroes(ctx, a.Servers[0], client.ExportName{Volume: a.Volume, ID: a.ID, Client: a.Client, ReadOnly: true})
}

func isAllZeroes(ctx context.Context, server client.Addr, name client.ExportName) (zeroes bool, err error) {
	err = greetNBD(ctx, server, func(_ net.Conn, h *nbdclient.Handshake) error {
		if err := h.StructuredReplies(); err != nil {
			return err
		}
		knowsHoles := h.SelectAllocation(name.String()) == nil
		conn, err := h.Go(name.String())
		if err == nil {
			zeroes, err = scanForData(conn, knowsHoles)
		}
		return err
	})
	if err != nil {
		return false, fmt.Errorf("find out whether %s holds data: %w", name.Volume, err)
	}
	return zeroes, nil
}

func scanForData(conn *nbdclient.Conn, knowsHoles bool) (zeroes bool, err error) {
	buffer := make([]byte, scanBytes)
	for off := int64(0); off < conn.Export.Size; {
		status := &nbdclient.Request{Cmd: nbdclient.BlockStatus, Off: off, Len: min(statusBytes, conn.Export.Size-off)}
		if !knowsHoles {
			status.Extents = []nbdclient.Extent{{Len: status.Len}}
		} else if err := conn.Do(status); err != nil {
			return false, err
		}
		for _, extent := range status.Extents {
			end := min(off+extent.Len, conn.Export.Size)
			for ; !extent.Zero && off < end; off += scanBytes {
				data := buffer[:min(scanBytes, end-off)]
				if err := conn.Do(&nbdclient.Request{Cmd: nbdclient.Read, Off: off, Len: int64(len(data)), Data: data}); err != nil {
					return false, err
				}
				if bytes.Count(data, []byte{0}) != len(data) {
					return false, nil
				}
			}
			off = end
		}
	}
	return true, nil
}

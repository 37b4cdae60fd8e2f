package daemon

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/nbd"
	"golang.org/x/sync/semaphore"
)

// Comes from: `volume import`, over the admin API. Does: writes the pieces of data in the request's body to
// NAME.partial, the unfinished volume, as a client of this server's door (proxy) would. Goes to: package door.

const (
	// importBytesMax bounds the bytes of an import's writes in flight. Each write counts as importPieceMin bytes at
	// least.
	importBytesMax = 16 << 20
	importPieceMin = 64 << 10
)

// importer implements door.Client for one import request, so that the import can write as an NBD client does.
type importer struct {
	ctx  context.Context
	fail context.CancelCauseFunc
}

func (c importer) Gone() bool      { return c.ctx.Err() != nil }
func (c importer) Abort(err error) { c.fail(err) }

func (e *exports) registerImport(api *admin.API) {
	api.Handle("GET "+client.ImportPath, func(http.ResponseWriter, *http.Request) {})
	api.Handle("POST "+client.ImportPath, e.serveImport)
}

func (e *exports) serveImport(w http.ResponseWriter, r *http.Request) {
	var c importer
	c.ctx, c.fail = context.WithCancelCause(r.Context())
	defer c.fail(nil)
	q := r.URL.Query()
	written, err := e.runImport(c, q, bufio.NewReader(r.Body))
	if err != nil {
		w.Header().Set("Connection", "close") // the rest of the body is not read
		if written > 0 {
			err = partlyDone{err}
		}
		admin.Fail(w, fmt.Errorf("write to volume %s: %w", q.Get("volume"), err), "")
		return
	}
	operation.Answer(w, client.ImportReport{WrittenBytes: written, Receipt: client.ImportReceipt(q.Get(client.UUIDParameter))})
}

// partlyDone is the error of a request that has changed something.
type partlyDone struct{ error }

func (partlyDone) Incomplete() bool { return true }

// runImport writes body to the volume that the query q names, and keeps the space for the data reserved meanwhile.
func (e *exports) runImport(c importer, q url.Values, body io.Reader) (written int64, err error) {
	need := overcommit.NeedNone
	announced := int64(0)
	if q.Has("reserve_bytes") {
		need = overcommit.NeedAll
		if announced, err = strconv.ParseInt(q.Get("reserve_bytes"), 10, 64); err != nil || announced < 0 {
			return 0, fmt.Errorf("reserve_bytes %q: want a number of bytes", q.Get("reserve_bytes"))
		}
	}
	disk, layout, err := e.openPartial(c, client.ExportName{Volume: q.Get("volume"), ID: q.Get(client.UUIDParameter)})
	if err != nil {
		return 0, err
	}
	defer disk.Close()
	defer disk.Leave()
	space := e.server.Storage().NewFill(layout.ID, layout.Copies, need)
	defer space.Release(c.ctx)
	return c.write(disk, body, func(dataBytes, size int64) error {
		if dataBytes <= announced {
			dataBytes = min(announced, size)
			size = dataBytes
		}
		return overcommit.WithAdvice(space.Cover(c.ctx, dataBytes, size))
	})
}

func (e *exports) openPartial(c importer, want client.ExportName) (disk *door.Disk, layout door.Layout, err error) {
	if !strings.HasSuffix(want.Volume, client.PartialSuffix) || want.ID == "" {
		return nil, layout, fmt.Errorf("an import needs a uuid, and a name that ends in %s", client.PartialSuffix)
	}
	t := &target{Request: door.Request{Export: want, Addr: "import", Identity: volume.ImportIdentity, Import: true}}
	if err := e.place(c.ctx, t, false); err != nil {
		return nil, layout, err
	}
	if t.layout.ID.String() != want.ID {
		return nil, layout, fmt.Errorf("it has another uuid than %s", want.ID)
	}
	disk, _, err = e.door.Open(c.ctx, t.Request, c, door.Options{Layout: t.layout, Here: t.here})
	return disk, t.layout, err
}

// write reads the pieces of an import from body and writes them to disk. It returns when every submitted write is
// durable, or has failed. Before each write it calls reserve with the bytes of data so far, and the volume's size.
func (c importer) write(disk nbd.Disk, body io.Reader, reserve func(dataBytes, size int64) error) (written int64, err error) {
	flight := semaphore.NewWeighted(importBytesMax)
	await := func() {
		_ = flight.Acquire(context.Background(), importBytesMax) // cannot hang, because every write completes once c.ctx ends
		flight.Release(importBytesMax)
	}
	for end, size := int64(0), int64(0); !c.Gone(); {
		w, err := readPiece(disk, body)
		if err == io.EOF {
			break
		}
		if err == nil && w.Off > size-w.Len { // an import from a pipe enlarges the volume as it goes
			size, err = disk.(nbd.Grower).SizeNow(c.ctx)
		}
		if err == nil && (w.Off < 0 || w.Off > size-w.Len) {
			err = &client.RangeError{Off: w.Off, Len: w.Len, Size: size}
		}
		if err == nil {
			err = reserve(written+w.Len, size)
		}
		if err == nil && w.Off < end {
			await()
		}
		if err == nil {
			err = flight.Acquire(c.ctx, max(w.Len, importPieceMin))
		}
		if err != nil {
			c.fail(err)
			break
		}
		cost := max(w.Len, importPieceMin)
		end = w.Off + w.Len
		written += w.Len
		w.Done = func(err error) {
			if err != nil {
				c.fail(err)
			}
			flight.Release(cost)
		}
		disk.Submit(c.ctx, w)
	}
	await()
	return written, context.Cause(c.ctx)
}

// readPiece reads one piece of an import, a header and its data, and returns it as a write. It returns io.EOF itself
// only if body ends between two pieces.
func readPiece(disk nbd.Disk, body io.Reader) (*nbd.Write, error) {
	var header [client.ImportHeaderBytes]byte
	if _, err := io.ReadFull(body, header[:]); err != nil {
		return nil, err
	}
	w := &nbd.Write{Op: nbd.OpWrite, Off: int64(binary.LittleEndian.Uint64(header[:])), Len: int64(binary.LittleEndian.Uint32(header[8:]))}
	if w.Len == 0 || w.Len > client.ImportPieceMax {
		return nil, fmt.Errorf("a piece of %d bytes: want 1 to %d", w.Len, client.ImportPieceMax)
	}
	w.Data = disk.Alloc(int(w.Len))
	if _, err := io.ReadFull(body, w.Data); err != nil {
		return nil, fmt.Errorf("read the piece at byte %d: %w", w.Off, err)
	}
	return w, nil
}

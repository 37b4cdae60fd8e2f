package client

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
)

// ImportPath takes the content of a partial volume on POST. The parameters volume and uuid name the volume, and the
// body is a series of pieces, each little-endian:
//
//	offset (8) | length (4) | data
//
// A piece that lies before the end of its predecessor is written only when all earlier ones are durable. A GET does
// nothing.
const ImportPath = "/v1/import"

// ImportLabel is the label of the volume NAME.partial until its import is complete. Such a volume counts as partly
// filled. The label also distinguishes the remains of an import from those of a clone.
const ImportLabel = "unfinished import"

const (
	// ImportHeaderBytes is the length of the offset and length fields that precede each piece of an import's body.
	ImportHeaderBytes = 12
	// ImportPieceMax bounds the data in one piece of an import's body, in bytes.
	ImportPieceMax = 1 << 20
	// ImportMediaType is the content type of the body.
	ImportMediaType = "application/octet-stream"
)

// ImportReport is the response to an import. The server sends it once all the data is durable.
type ImportReport struct {
	WrittenBytes int64  `json:"written_bytes"`     // how much data the request has written
	Receipt      string `json:"receipt,omitempty"` // the end of the import needs it, so that it cannot follow data that has failed
}

// ImportReceipt returns the ImportReport.Receipt for the volume with that uuid.
func ImportReceipt(uuid string) string { return "filled-" + uuid }

// pieces marks a request body as import data, so that Client.open sends it as ImportMediaType and not as JSON.
type pieces struct{ io.ReadCloser }

// Import calls fill, and writes all the data that fill passes to put into the volume with the given uuid. The volume's
// name must end in PartialSuffix. The server need not have a copy of the volume. Unlike a Disk, Import needs no access
// to an NBD address.
func (c *Client) Import(ctx context.Context, volume, uuid string, fill func(put func(off int64, data []byte) error) error) (r ImportReport, err error) {
	return c.sendImport(ctx, url.Values{"volume": {volume}, UUIDParameter: {uuid}}, fill)
}

// ImportReserving is like Import, but the volume's servers first reserve the space for dataBytes, and later for any
// data beyond that. It fails if a server lacks the space. dataBytes may be 0.
func (c *Client) ImportReserving(ctx context.Context, volume, uuid string, dataBytes int64, fill func(put func(off int64, data []byte) error) error) (ImportReport, error) {
	return c.sendImport(ctx, url.Values{"volume": {volume}, UUIDParameter: {uuid}, "reserve_bytes": {strconv.FormatInt(dataBytes, 10)}}, fill)
}

func (c *Client) sendImport(ctx context.Context, query url.Values, fill func(put func(off int64, data []byte) error) error) (r ImportReport, err error) {
	body, w := io.Pipe()
	defer context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })()
	answered := make(chan error, 1)
	go func() {
		direct := *c
		direct.Server = "" // never forward this stream, because a forwarded request must fit in memory
		answer, err := direct.open(ctx, http.MethodPost, ImportPath+"?"+query.Encode(), pieces{body})
		if err == nil {
			err = c.decode(ImportPath, answer, &r)
			answer.Close()
		}
		body.Close()
		answered <- err
	}()
	out := bufio.NewWriterSize(w, 64<<10)
	var lost error // set if the request ended early; its answer then says why
	err = fill(func(off int64, data []byte) error {
		for part := range slices.Chunk(data, ImportPieceMax) {
			header := binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint64(nil, uint64(off)), uint32(len(part)))
			_, _ = out.Write(header) // a bufio.Writer repeats the error at the next Write
			_, lost = out.Write(part)
			off += int64(len(part))
		}
		return lost
	})
	if err == nil {
		lost = out.Flush()
	}
	w.CloseWithError(err)
	answerErr := <-answered
	if lost != nil {
		return r, cmp.Or(answerErr, lost)
	}
	return r, cmp.Or(err, answerErr)
}

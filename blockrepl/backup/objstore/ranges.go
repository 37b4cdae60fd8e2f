package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/minio/minio-go/v7"
)

// Comes from: a reader that needs a small piece of a large object. Does: implements Store.GetRange for each kind of
// store. Goes to: the reader, which must verify the bytes, because the checksum of an object covers only the whole.

// errShort returns the error for an object that ends before the requested range does.
func errShort(end int64) error { return fmt.Errorf("%w: it has fewer than %d bytes", ErrCorrupt, end) }

func (p *retrying) GetRange(ctx context.Context, name string, off int64, n int) (b []byte, err error) {
	err = p.retry(ctx, func(ctx context.Context) error {
		b, err = p.Store.GetRange(ctx, name, off, n)
		return err
	})
	return b, err
}

func (f *files) GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error) {
	b, err := run(ctx, f.root, func(moved keepalive) ([]byte, error) { return f.readRange(name, off, n, moved) })
	return b, f.failed("read", name, err)
}

func (f *files) readRange(name string, off int64, n int, moved keepalive) ([]byte, error) {
	file, err := os.Open(f.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		if err := f.checkRoot(); err != nil {
			return nil, err
		}
		return nil, ErrMissing
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	b := make([]byte, n)
	_, err = io.ReadFull(keepaliveReader{io.NewSectionReader(file, off, int64(n)), moved}, b)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, errShort(off + int64(n))
	}
	return b, err
}

func (s *bucket) GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error) {
	ctx, moved, done := guard(ctx)
	defer done()
	b, err := s.readRange(ctx, name, off, n, moved)
	return b, s.failed(ctx, "read", name, err)
}

func (s *bucket) readRange(ctx context.Context, name string, off int64, n int, moved keepalive) ([]byte, error) {
	o := minio.GetObjectOptions{VersionID: s.version}
	if err := o.SetRange(off, off+int64(n)-1); err != nil {
		return nil, err
	}
	body, info, header, err := minio.Core{Client: s.client}.GetObject(ctx, s.name, s.prefix+name, o)
	if minio.ToErrorResponse(err).Code == "InvalidRange" {
		return nil, errShort(off + int64(n))
	}
	if err != nil {
		return nil, err
	}
	defer body.Close()
	skip := int64(0)
	if header.Get("Content-Range") == "" { // a proxy may ignore the range, and send the whole object
		skip = off
	}
	if info.Size >= 0 && info.Size < skip+int64(n) {
		return nil, errShort(off + int64(n))
	}
	r := keepaliveReader{body, moved}
	if _, err := io.CopyN(io.Discard, r, skip); err != nil {
		return nil, err
	}
	b := make([]byte, n)
	_, err = io.ReadFull(r, b)
	return b, err
}

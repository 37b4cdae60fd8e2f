package importer

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/bzip2"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/container"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

// zstdWindowMax bounds the memory of the zstd decoder. `zstd --long=31` needs that much.
const zstdWindowMax = 2 << 30

// unpackers has a decoder for each compression that an import unpacks. Every decoder fails if its input is cut short
// or its checksum is wrong.
var unpackers = map[string]func(io.Reader) (io.Reader, error){
	"gzip":  func(r io.Reader) (io.Reader, error) { return gzip.NewReader(r) },
	"bzip2": func(r io.Reader) (io.Reader, error) { return bzip2.NewReader(r), nil },
	"xz":    newXZReader,
	"zstd": func(r io.Reader) (io.Reader, error) { // without concurrency it starts no goroutine, and needs no Close
		return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(zstdWindowMax))
	},
}

// xzReader decodes xz, and also checks that the input ends with the stream's footer, because the library takes a file
// that is truncated between two blocks for complete.
type xzReader struct {
	decoder io.Reader
	input   io.Reader
	last    [2]byte // the last bytes of the input, without the zeroes that may pad a stream
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func newXZReader(input io.Reader) (_ io.Reader, err error) {
	x := &xzReader{input: input}
	x.decoder, err = xz.NewReader(bufio.NewReader(readerFunc(x.readInput)))
	return x, err
}

func (x *xzReader) readInput(p []byte) (int, error) {
	n, err := x.input.Read(p)
	data := bytes.TrimRight(p[:n], "\x00")
	for _, b := range data[max(0, len(data)-len(x.last)):] {
		x.last = [2]byte{x.last[1], b}
	}
	return n, err
}

func (x *xzReader) Read(p []byte) (int, error) {
	n, err := x.decoder.Read(p)
	if err == io.EOF && string(x.last[:]) != "YZ" {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// countingReader counts how much of a compressed file has been read, which is the only measure of progress.
type countingReader struct {
	io.Reader
	doneBytes  atomic.Int64
	totalBytes int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.doneBytes.Add(int64(n))
	return n, err
}

// unpack sets the source's disk to the decompressed content of in, and returns the first bytes of that content.
func (s *Source) unpack(ctx context.Context, in io.Reader, compression string) (head []byte, err error) {
	s.Compression = compression
	explain := func(err error) error {
		if err == nil || err == io.EOF {
			return err
		}
		return fmt.Errorf("the %s data is damaged or cut short: %w", compression, err)
	}
	decoder, err := unpackers[compression](in)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", s.Name, explain(err))
	}
	return s.openStream(ctx, readerFunc(func(p []byte) (int, error) {
		n, err := decoder.Read(p)
		return n, explain(err)
	}))
}

// openCompressedFile opens a compressed file. A raw disk is read as a stream. A disk image is unpacked into a temporary
// file first, because QEMU needs random access to it.
func (s *Source) openCompressedFile(ctx context.Context, from From, f *hostFile, compression string) error {
	s.packed = &countingReader{Reader: io.NewSectionReader(f, 0, f.sizeBytes), totalBytes: f.sizeBytes}
	head, err := s.unpack(ctx, bufio.NewReaderSize(s.packed, 1<<20), compression)
	if err != nil {
		return err
	}
	inner := from.Name
	if ending := filepath.Ext(inner); slices.Contains(compressedEndings, strings.ToLower(ending)) {
		inner = strings.TrimSuffix(inner, ending)
	}
	c, contained := container.Recognize(inner, head)
	unpackYourself := fmt.Sprintf("unpack it with `%s -dk %s`, and import the result", compression, from.Name)
	switch {
	case from.Format != "" || c.Image && !strings.HasSuffix(inner, ".raw"):
	case contained:
		return refused(unpackYourself, "%s, once unpacked, is %s", from.Name, c.Is)
	case namedKind(inner) == "":
		s.warnOfLargeSectors(head)
		return checkNotText(from.Name, head)
	}
	unpacked, err := s.spool(from)
	if err != nil {
		return fmt.Errorf("unpack %s into a temporary file (TMPDIR names the directory): %w", from.Name, err)
	}
	s.packed = nil
	return s.openFile(ctx, from, unpacked)
}

// spool copies the source's stream into a sparse file. The file has no name, so even a killed import leaves nothing.
func (s *Source) spool(from From) (*hostFile, error) {
	temp, err := os.CreateTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "blockrepl-import") // /tmp is often in memory
	if err != nil {
		return nil, err
	}
	s.onClose(func() { temp.Close() })
	if err := os.Remove(temp.Name()); err != nil {
		return nil, err
	}
	to := destination{reserve: func(int64) error { return nil }, put: func(off int64, data []byte) error {
		_, err := temp.WriteAt(data, off)
		return err
	}}
	buf := make([]byte, chunkBytes)
	size := int64(0)
	for ended := false; !ended; {
		n, err := s.disk.ReadAt(buf, size)
		ended = err == io.EOF
		if err != nil && !ended {
			return nil, err
		}
		if err := to.putData(size, buf[:n]); err != nil {
			return nil, err
		}
		size += int64(n)
		if size > units.VolumeMax {
			return nil, fmt.Errorf("the source is larger than the largest volume, %s", units.Exact(units.VolumeMax))
		}
		if from.Unpacking != nil {
			from.Unpacking(s.packed.doneBytes.Load(), s.packed.totalBytes)
		}
	}
	if err := temp.Truncate(size); err != nil {
		return nil, err
	}
	f, err := describeFile(temp, fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), temp.Fd()))
	if err == nil {
		s.files = append(s.files, f)
	}
	return f, err
}

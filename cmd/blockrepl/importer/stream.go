package importer

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"

	"github.com/blockrepl/blockrepl/blockrepl/base/container"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// openPipe opens a raw disk that arrives in order, compressed or not.
func (s *Source) openPipe(ctx context.Context, from From, in io.Reader) error {
	if f, ok := in.(*os.File); ok && term.IsTerminal(f) {
		return term.Usagef("standard input is a terminal; pipe the disk into the command, or name a file")
	}
	head, err := s.openStream(ctx, in)
	if err != nil {
		return err
	}
	if c, _ := container.Recognize(from.Name, head); unpackers[c.Compression] != nil && from.Format == "" {
		if head, err = s.unpack(ctx, s.disk.(pipe), c.Compression); err != nil {
			return err
		}
	}
	s.warnOfLargeSectors(head)
	claimed, _ := container.ClaimedBytes(head)
	s.endless = s.Compression == "" && len(s.files) == 0 && claimed == 0
	return s.checkRawStream(from, head)
}

// checkSized refuses a pipe in which nothing shows where the disk ends, unless the operator has given its size.
func (s *Source) checkSized(sizeBytes int64) error {
	if !s.endless || sizeBytes > 0 {
		return nil
	}
	return s.incomplete("add --size with the disk's size; or, ", "%s is a pipe, and nothing shows whether it ends before the disk does", s.Name)
}

// openStream sets the source's disk to the stream in, and returns the stream's first bytes. A separate goroutine reads
// the stream, so that ctx can end a wait for data. That goroutine may outlast ctx, because nothing interrupts a read of
// standard input; it ends when the read returns.
func (s *Source) openStream(ctx context.Context, in io.Reader) (head []byte, err error) {
	r, w := io.Pipe()
	go func() {
		_, err := io.Copy(w, in)
		w.CloseWithError(err)
	}()
	stop := context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })
	s.onClose(func() { stop(); r.Close() })
	p := pipe{bufio.NewReaderSize(r, headBytes)}
	s.disk = p
	head, err = p.Peek(headBytes)
	switch {
	case err != nil && err != io.EOF:
		return nil, fmt.Errorf("read %s: %w", s.Name, err)
	case len(head) == 0:
		return nil, errEmpty(s.Name)
	}
	return head, nil
}

// checkRawStream refuses a pipe or NBD export that holds a disk image or another container instead of a raw disk,
// because the import converts only files.
func (s *Source) checkRawStream(from From, head []byte) error {
	const viaFile = "save the stream in a file, and import that"
	switch c, contained := container.Recognize(from.Name, head); {
	case from.Format == Raw:
		return nil
	case from.Format != "":
		return term.Usagef("--format %s: %s must be a raw disk; %s", from.Format, from.Name, viaFile)
	case contained && s.Compression != "":
		return refused(viaFile, "%s, once unpacked, is %s, but must be a raw disk", from.Name, c.Is)
	case contained:
		return refused(viaFile+"; "+asTheyAre, "%s is %s, but must be a raw disk", from.Name, c.Is)
	}
	return checkNotText(from.Name, head)
}

// pipe is a disk that must be read in order.
type pipe struct{ *bufio.Reader }

func (p pipe) ReadAt(b []byte, _ int64) (n int, err error) {
	for n < len(b) && err == nil {
		var more int
		more, err = p.Read(b[n:])
		n += more
	}
	return n, err
}

// fifo reads a named pipe. It opens the pipe only at the first read, because opening blocks until there is a writer,
// and closes it at the end of the data.
type fifo struct {
	path string
	file *os.File
}

func (f *fifo) Read(b []byte) (n int, err error) {
	if f.file == nil {
		if f.file, err = os.Open(f.path); err != nil {
			return 0, err
		}
	}
	if n, err = f.file.Read(b); err != nil {
		f.file.Close()
	}
	return n, err
}

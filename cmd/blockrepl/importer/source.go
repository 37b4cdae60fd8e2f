package importer

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/container"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"golang.org/x/sys/unix"
)

// Raw is the format of a disk that is stored as it is.
const Raw = "raw"

// From says what to read.
type From struct {
	Name          string // a path, an NBD address, or "-" for Stdin
	Format        string // as qemu-img calls it; "": find out
	ExternalFiles bool   // an image may name other files
	Stdin         io.Reader
}

// Source is an open disk.
type Source struct {
	Name, Format string
	SizeBytes    int64 // 0 for a pipe

	disk    io.ReaderAt
	extents []extent     // may hold data, ascending; the rest is zero
	changed func() error // reports a change since the source was opened; may be nil
	close   func()
}

// extent is the bytes [lo, hi).
type extent struct{ lo, hi int64 }

// Open opens a source, which can be read until ctx ends. The caller closes it.
func Open(ctx context.Context, from From) (*Source, error) {
	switch {
	case from.Name == "-":
		return openPipe(ctx, From{Name: "standard input", Format: from.Format}, from.Stdin)
	case isNBD(from.Name):
		return openNBD(ctx, from)
	}
	return openPath(ctx, from)
}

// Close releases the source.
func (s *Source) Close() { s.close() }

// DataBytes returns how much of a source with a size must be read.
func (s *Source) DataBytes() (n int64) {
	for _, e := range s.extents {
		n += e.hi - e.lo
	}
	return n
}

// addData notes that [lo, hi) may hold data. It joins close neighbours, which bounds the list.
func (s *Source) addData(lo, hi int64) {
	const gapBytes, extentsMax = 64 << 10, 1 << 20
	if last := len(s.extents) - 1; last >= 0 && lo-s.extents[last].hi <= max(gapBytes, s.SizeBytes/extentsMax) {
		s.extents[last].hi = hi
	} else {
		s.extents = append(s.extents, extent{lo, hi})
	}
}

func refused(next, format string, args ...any) error {
	return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf(format, args...), Next: next}
}

func errInUse(name string) error {
	return refused("unmount it or stop its virtual machine, or import a snapshot of it", "%s is in use, so a copy of it would be inconsistent", name)
}

func errEmpty(name string) error { return fmt.Errorf("%s is empty", name) }

const asTheyAre = "to store these bytes as they are, add --format raw"

func openPath(ctx context.Context, from From) (*Source, error) {
	info, err := os.Stat(from.Name)
	if err != nil {
		return nil, err
	}
	flags := os.O_RDONLY
	switch info.Mode().Type() {
	case 0:
	case fs.ModeDevice:
		flags |= os.O_EXCL // fails while it is mounted
	case fs.ModeNamedPipe:
		return openPipe(ctx, from, &fifo{path: from.Name})
	default:
		return nil, term.Usagef("%s is neither a file, a block device nor a pipe", from.Name)
	}
	f, err := os.OpenFile(from.Name, flags, 0)
	if errors.Is(err, unix.EBUSY) {
		return nil, errInUse(from.Name)
	} else if err != nil {
		return nil, err
	}
	s := &Source{Name: from.Name, Format: Raw, disk: f, close: func() { f.Close() }}
	image, err := s.inspect(f, &from, info.Mode().IsRegular())
	if err == nil && !image {
		s.changed = func() error { return checkUnchanged(f, info) }
		return s, nil
	}
	s.Close()
	if err != nil {
		return nil, err
	}
	return openImage(ctx, from)
}

// inspect finds the size and the data of a raw disk, or reports that f is an image. It may set from.Format.
func (s *Source) inspect(f *os.File, from *From, regular bool) (image bool, err error) {
	if s.SizeBytes, err = f.Seek(0, io.SeekEnd); err != nil {
		return false, err
	}
	if s.SizeBytes == 0 {
		return false, errEmpty(s.Name)
	}
	if qemuWrites(f) {
		return false, errInUse(s.Name)
	}
	n := min(s.SizeBytes, container.HeadBytes)
	head, tail := make([]byte, n), make([]byte, n)
	_, headErr := f.ReadAt(head, 0)
	_, tailErr := f.ReadAt(tail, s.SizeBytes-n)
	if err := errors.Join(headErr, tailErr); err != nil {
		return false, err
	}
	if image, err = from.isImage(head, tail, regular); err != nil || image {
		return image, err
	}
	s.findData(f)
	return false, nil
}

// trailers maps the signatures in the last sector of an image to its format.
var trailers = map[string]string{"conectix": "vpc", "koly\x00\x00\x00\x04": "dmg"}

// isImage decides by its first and last sector whether a file or device is an image, or a raw disk.
func (from *From) isImage(head, tail []byte, regular bool) (bool, error) {
	c, contained := container.Recognize(from.Name, head)
	guess := regular && !strings.HasSuffix(from.Name, ".raw")
	switch {
	case from.Format == Raw:
		return false, nil
	case namesDataFile(head) && !from.ExternalFiles && (guess || from.Format != ""):
		return false, errExternal(from.Name, "a data file") // qemu-img would open that file just to describe the image
	case from.Format != "" || c.Image && guess:
		return true, nil
	case c.Image:
		return false, refused("if it is a guest's raw disk, add --format raw; if it is an image, name its format, such as --format qcow2",
			"%s should be a raw disk, but begins like %s", from.Name, c.Is)
	case contained:
		return false, refused(c.Next+", and import the result; "+asTheyAre, "%s is %s", from.Name, c.Is)
	}
	for magic, format := range trailers {
		if guess && bytes.HasPrefix(tail, []byte(magic)) {
			from.Format = format
		}
	}
	return from.Format != "", nil
}

// findData lists the parts of f that are no holes. Where the system cannot tell, the rest counts as data.
func (s *Source) findData(f *os.File) {
	for off := int64(0); off < s.SizeBytes; {
		lo, err := f.Seek(off, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return
		}
		hi, holeErr := f.Seek(lo, unix.SEEK_HOLE)
		if err != nil || holeErr != nil || lo < off || hi <= lo {
			lo, hi = off, s.SizeBytes
		}
		s.addData(lo, min(hi, s.SizeBytes))
		off = hi
	}
}

// qemuWrites reports whether QEMU has f open for writing, which it announces by a lock on one byte.
func qemuWrites(f *os.File) bool {
	const writeByte = 101
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: writeByte, Len: 1}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

func checkUnchanged(f *os.File, was fs.FileInfo) error {
	now, err := f.Stat()
	if err == nil && was.Mode().IsRegular() && (now.Size() != was.Size() || !now.ModTime().Equal(was.ModTime())) {
		return fmt.Errorf("%s changed while it was read", f.Name())
	}
	return err
}

// checkRawStream refuses a container in a source that qemu-img cannot read.
func checkRawStream(from From, head []byte) error {
	const viaFile = "save it in a file, and import that"
	switch c, contained := container.Recognize(from.Name, head); {
	case from.Format == "" && contained:
		return refused(viaFile+"; "+asTheyAre, "%s is %s, but must be a raw disk", from.Name, c.Is)
	case from.Format != "" && from.Format != Raw:
		return term.Usagef("--format %s: %s must be a raw disk; %s", from.Format, from.Name, viaFile)
	}
	return nil
}

func openPipe(ctx context.Context, from From, in io.Reader) (*Source, error) {
	if f, ok := in.(*os.File); ok && term.IsTerminal(f) {
		return nil, term.Usagef("standard input is a terminal; pipe the disk into the command, or name a file")
	}
	// Nothing interrupts a read of standard input, so the goroutine may outlast ctx. It ends when that read returns.
	r, w := io.Pipe()
	go func() {
		_, err := io.Copy(w, in)
		w.CloseWithError(err)
	}()
	stop := context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })
	p := pipe{bufio.NewReader(r)}
	s := &Source{Name: from.Name, Format: Raw, disk: p, close: func() { stop(); r.Close() }}
	head, err := p.Peek(container.HeadBytes)
	switch {
	case err != nil && err != io.EOF:
	case len(head) == 0:
		err = errEmpty(from.Name)
	default:
		err = checkRawStream(from, head)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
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

// fifo opens a named pipe at its first read, since that waits for a writer. It closes the pipe at its end.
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

package importer

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/blockrepl/blockrepl/blockrepl/base/container"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"golang.org/x/sys/unix"
)

// openPath opens a file, a device or a named pipe.
func (s *Source) openPath(ctx context.Context, from From) error {
	info, err := os.Stat(from.Name)
	if err != nil {
		return err
	}
	switch info.Mode().Type() {
	case 0, fs.ModeDevice:
	case fs.ModeNamedPipe:
		return s.openPipe(ctx, from, &fifo{path: from.Name})
	default:
		return term.Usagef("%s is neither a file, a block device nor a pipe", from.Name)
	}
	f, err := s.useFile(ctx, from.Name)
	if err != nil {
		return err
	}
	head, err := readHead(f, f.sizeBytes)
	if err != nil {
		return err
	}
	if c, _ := container.Recognize(from.Name, head); unpackers[c.Compression] != nil && from.mayGuess(f.regular()) {
		return s.openCompressedFile(ctx, from, f, c.Compression)
	}
	return s.openFile(ctx, from, f)
}

// mayGuess reports whether the source's format may be guessed from its content. That is not allowed for a device or a
// file called .raw, because a virtual machine's guest controls their content and could fake an image header.
func (from *From) mayGuess(regular bool) bool {
	return regular && from.Format != Raw && !strings.HasSuffix(from.Name, ".raw")
}

// openFile opens a raw disk or an image that is not compressed.
func (s *Source) openFile(ctx context.Context, from From, f *hostFile) error {
	if f.sizeBytes == 0 {
		return errEmpty(s.Name)
	}
	head, headErr := readHead(f, f.sizeBytes)
	tail, tailErr := f.lastSector()
	if err := errors.Join(headErr, tailErr); err != nil {
		return err
	}
	image, err := from.isImage(head, tail, f.regular())
	if err != nil {
		return err
	}
	if image {
		return s.openImage(ctx, from, f)
	}
	if c, _ := container.Recognize(from.Name, head); c.Compression != "" {
		s.Warnings = append(s.Warnings, s.Name+" is "+c.Is+", and --format raw stores it without unpacking it")
	}
	if !f.regular() {
		// The error is ignored, because the sector size serves only for a warning.
		s.sectorBytes, _ = unix.IoctlGetInt(int(f.Fd()), unix.BLKSSZGET)
	}
	s.disk = f
	s.SizeBytes = f.sizeBytes
	s.findData(f.File)
	return nil
}

// trailers maps the signatures in the last sector of an image to its format.
var trailers = map[string]string{vhdMagic: vhdFormat, "koly\x00\x00\x00\x04": "dmg"}

// isImage decides by its head and its last sector whether a file or device is an image, or a raw disk. It may set
// from.Format.
func (from *From) isImage(head, tail []byte, regular bool) (bool, error) {
	c, contained := container.Recognize(from.Name, head)
	guess := from.mayGuess(regular)
	switch {
	case from.Format == Raw:
		return false, nil
	case namesDataFile(head) && !from.ExternalFiles && (guess || from.Format != ""):
		return false, errExternal(from.Name, "a data file") // qemu-img would open that file just to describe the image
	case from.Format != "" || c.Image && guess:
		return true, nil
	case c.Image:
		return false, refused("if the file is a guest's raw disk, add --format raw; if it is an image, name its format, such as --format qcow2",
			"%s should be a raw disk, but begins like %s", from.Name, c.Is)
	case contained:
		return false, refused(c.Next+", and import the result; "+asTheyAre, "%s is %s", from.Name, c.Is)
	}
	for magic, format := range trailers {
		if guess && bytes.HasPrefix(tail, []byte(magic)) {
			from.Format = format
			return true, nil
		}
	}
	if kind := namedKind(from.Name); guess && kind != "" {
		return false, refused("copy or download the file again; if it really is a raw disk, add --format raw",
			"%s is named like %s, but its content is something else, or a part of it is missing", from.Name, kind)
	}
	return false, checkNotText(from.Name, head)
}

// imageEndings and compressedEndings are the file name extensions of disk images and of compressed files. A file with
// such a name should not be a raw disk.
var (
	imageEndings      = []string{".qcow2", ".qcow", ".qed", ".vmdk", ".vhd", ".vhdx", ".avhd", ".avhdx", ".vdi", ".hds", ".dmg", ".ova"}
	compressedEndings = []string{".gz", ".xz", ".zst", ".zstd", ".bz2"}
)

// namedKind says what a file should be according to its name, such as "a .vhd image". It returns "" for a raw disk.
func namedKind(name string) string {
	name = strings.ToLower(name)
	switch ending := filepath.Ext(name); {
	case strings.HasSuffix(name, "-flat.vmdk"): // the raw disk beside a descriptor
		return ""
	case slices.Contains(imageEndings, ending):
		return "a " + ending + " image"
	case slices.Contains(compressedEndings, ending):
		return "a compressed " + ending + " file"
	}
	return ""
}

// checkNotText refuses a short text, such as the "404: Not Found" of a failed download, and markup of any length.
func checkNotText(name string, head []byte) error {
	isControl := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	wholeSectors := len(head)%sectorBytes == 0 // also true of every file that is longer than head
	short := !wholeSectors && utf8.Valid(head)
	markup := bytes.HasPrefix(bytes.TrimSpace(head), []byte("<")) && bytes.Contains(head, []byte("</"))
	if !short && !markup || bytes.ContainsFunc(head, isControl) {
		return nil
	}
	return refused("if a download has failed, repeat it; "+asTheyAre, "%s is no disk, but a text that begins with %.60q", name, head)
}

// findData records the ranges of f that are not holes as the source's extents. If the system cannot tell, the rest of
// the file counts as data.
func (s *Source) findData(f *os.File) {
	for off := int64(0); off < s.SizeBytes; {
		lo, err := f.Seek(off, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return
		}
		hi, holeErr := f.Seek(lo, unix.SEEK_HOLE)
		if err != nil || holeErr != nil || lo < off || hi <= lo {
			lo = off
			hi = s.SizeBytes
		}
		s.addData(lo, min(hi, s.SizeBytes))
		off = hi
	}
}

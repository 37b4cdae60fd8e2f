package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/container"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// Raw is the format of a disk that is stored as it is.
const Raw = "raw"

// headBytes is how much of a source's start is inspected before the copy begins.
const headBytes = container.ClaimBytes

// From says what to read.
type From struct {
	Name          string // a path, an NBD address, or "-" for Stdin
	Format        string // as qemu-img calls it, or "vhd", in any letter case; "" to detect it
	ExternalFiles bool   // allows an image to read other files of this host, such as a backing file
	// AcceptIncomplete imports a source that is cut short, or whose completeness cannot be checked.
	AcceptIncomplete bool
	Stdin            io.Reader
	// Unpacking, unless nil, is called with the compressed bytes that Open has unpacked so far, and their total.
	Unpacking func(doneBytes, totalBytes int64)
}

// Source is an open disk.
type Source struct {
	Name, Format string
	SizeBytes    int64  // 0 for a stream, whose size is known only at its end
	Compression  string // such as "xz"; "" if the source is not compressed
	Warnings     []string

	disk             io.ReaderAt
	extents          []extent    // the ranges that may hold data, ascending; the rest of the disk is zero
	files            []*hostFile // the files that the disk consists of; they must not change during the copy
	packed           *countingReader
	sectorBytes      int  // the sector size of a device; 0 if unknown
	endless          bool // the source is a pipe, and its content does not tell its size
	acceptIncomplete bool
	cleanups         []func()
}

// extent is the bytes [lo, hi).
type extent struct{ lo, hi int64 }

// Open opens a source, which can be read until ctx ends. The caller closes it.
func Open(ctx context.Context, from From) (*Source, error) {
	from.Format = strings.ToLower(from.Format)
	if from.Format == "vhd" {
		from.Format = vhdFormat
	}
	s := &Source{Name: from.Name, Format: Raw, acceptIncomplete: from.AcceptIncomplete}
	var err error
	switch {
	case from.Name == "-":
		s.Name = "standard input"
		from.Name = "standard input"
		if err = s.useRedirected(ctx, from.Stdin); err == nil {
			err = s.openPipe(ctx, from, from.Stdin)
		}
	case isNBD(from.Name):
		err = s.openNBD(ctx, from)
	default:
		err = s.openPath(ctx, from)
	}
	if err == nil && s.SizeBytes > 0 {
		err = s.inspectDisk()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// inspectDisk refuses a disk of known size that is smaller than its own partition table or file system requires. It
// also warns of 4 KiB sectors.
func (s *Source) inspectDisk() error {
	head, err := readHead(s.disk, s.SizeBytes)
	if err != nil {
		return fmt.Errorf("read %s: %w", s.Name, err)
	}
	s.warnOfLargeSectors(head)
	if claimed, by := container.ClaimedBytes(head); claimed > s.SizeBytes {
		return s.incomplete(copyAgain, "%s is cut short: the disk has %d bytes, but its %s needs %d", s.Name, s.SizeBytes, by, claimed)
	}
	return nil
}

// readHead returns the first headBytes of a disk or file, or all of a smaller one.
func readHead(r io.ReaderAt, sizeBytes int64) ([]byte, error) {
	head := make([]byte, min(headBytes, sizeBytes))
	_, err := r.ReadAt(head, 0)
	return head, err
}

func (s *Source) warnOfLargeSectors(head []byte) {
	if s.sectorBytes != largeSectorBytes && !countsLargeSectors(head) {
		return
	}
	s.Warnings = append(s.Warnings, s.Name+" is a disk with sectors of 4096 bytes, but a volume has sectors of 512 bytes, so a client finds no partitions on it. "+
		"In QEMU, give the disk logical_block_size=4096,physical_block_size=4096. On a host, attach the volume and type: losetup --find --show --partscan --sector-size 4096 DEVICE")
}

// onClose adds a step to Close. The steps run in reverse order.
func (s *Source) onClose(cleanup func()) { s.cleanups = append(s.cleanups, cleanup) }

// Close releases the source.
func (s *Source) Close() {
	for i := len(s.cleanups) - 1; i >= 0; i-- {
		s.cleanups[i]()
	}
	s.cleanups = nil
}

// Piped reports whether the source is an uncompressed stream, so that only the end of the input shows where the disk
// ends.
func (s *Source) Piped() bool { return s.SizeBytes == 0 && s.Compression == "" }

// DataBytes returns how many bytes of the source must be read, which excludes its holes. It is 0 for a stream.
func (s *Source) DataBytes() (n int64) {
	for _, e := range s.extents {
		n += e.hi - e.lo
	}
	return n
}

// addData notes that [lo, hi) may hold data. It merges extents that are close together, which bounds the length of
// s.extents.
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

// incomplete returns the refusal of a source that may be incomplete. With --accept-incomplete it adds a warning and
// returns nil instead.
func (s *Source) incomplete(next, format string, args ...any) error {
	if s.acceptIncomplete {
		s.Warnings = append(s.Warnings, fmt.Sprintf(format, args...))
		return nil
	}
	return refused(next+"to import the disk as it is, add --accept-incomplete", format, args...)
}

func errEmpty(name string) error { return errors.New(name + " is empty") }

// Phrases that several refusals use in their advice to the operator.
const (
	asTheyAre = "to store these bytes as they are, add --format raw"
	copyAgain = "copy or download it again; or, "
)

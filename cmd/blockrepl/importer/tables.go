package importer

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
)

// Comes from: whole.go. Does: finds an image that is cut in the middle of a table. QEMU reads the rest of that table as
// zeroes, which mean "not allocated", so neither its check nor its map shows the lost blocks. Goes to: a refusal.

// checkTablesEnd refuses a qcow2 or parallels image whose tables do not lie wholly within its file.
func (s *Source) checkTablesEnd(image *imageInfo, f *hostFile) error {
	tablesFit := qcow2TablesFit
	if image.Format == "parallels" {
		tablesFit = parallelsTableFits
	}
	fit, err := tablesFit(f)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return err
	}
	if !fit {
		return s.incomplete(copyAgain, "%s is cut short: it has %d bytes, and ends before its tables do", s.nameOf(f), f.sizeBytes)
	}
	return nil
}

// qcow2TablesFit reports whether the L1 table of a qcow2 image, and every L2 table that it points to, lie within the
// file (docs/interop/qcow2.txt of QEMU). Each L2 table fills a cluster. QEMU has already opened the image, so the
// numbers in its header are within bounds.
func qcow2TablesFit(f *hostFile) (bool, error) {
	const clusterBitsAt, entriesAt, tableAt, offsetMask = 20, 36, 40, 0x00ff_ffff_ffff_fe00
	var header [tableAt + 8]byte
	if _, err := f.ReadAt(header[:], 0); err != nil {
		return false, err
	}
	be := binary.BigEndian
	clusterBytes := int64(1) << be.Uint32(header[clusterBitsAt:])
	entries := int64(be.Uint32(header[entriesAt:]))
	var entry [8]byte
	table := bufio.NewReader(io.NewSectionReader(f, int64(be.Uint64(header[tableAt:])), entries*int64(len(entry))))
	for range entries {
		if _, err := io.ReadFull(table, entry[:]); err != nil {
			return false, err
		}
		if at := int64(be.Uint64(entry[:]) & offsetMask); at != 0 && at+clusterBytes > f.sizeBytes {
			return false, nil
		}
	}
	return true, nil
}

// parallelsTableFits reports whether the allocation table of a Parallels image, which follows the header, lies within
// the file (docs/interop/parallels.txt of QEMU).
func parallelsTableFits(f *hostFile) (bool, error) {
	const entriesAt, entryBytes = 32, 4
	var header [64]byte
	if _, err := f.ReadAt(header[:], 0); err != nil {
		return false, err
	}
	entries := int64(binary.LittleEndian.Uint32(header[entriesAt:]))
	return int64(len(header))+entries*entryBytes <= f.sizeBytes, nil
}

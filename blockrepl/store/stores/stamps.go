package stores

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each checkpoint of a copy whose log lies on a faster disk. Does: repeats the stamp of its checksums in a file
// of its own, on the store's disk. Goes to: an opening that finds the checksums lost, and must know whether the whole disk
// went back in time; and the reader of a found image's snapshots, which has no high-water marks.
//
//	"BRSTAMP1" | stamp u64 | durable end of the log of old contents u64 | CRC-32C u32 of the bytes before; little-endian
//
// A receipt is an empty file beside the logs. Invariant: a copy with a receipt has a durable stamp. So a disk without that
// stamp has lost it, or is from the time before it.

const (
	stampMagic    = "BRSTAMP1"
	receiptSuffix = ".stamped"
)

func encodeStamp(stamp sums.Stamp, oldContents record.Seq) []byte {
	b := binary.LittleEndian.AppendUint64([]byte(stampMagic), uint64(stamp))
	b = binary.LittleEndian.AppendUint64(b, uint64(oldContents))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

func decodeStamp(b []byte) (stamp sums.Stamp, oldContents record.Seq, intact bool) {
	stamp = sums.Stamp(binary.LittleEndian.Uint64(b[len(stampMagic):]))
	oldContents = record.Seq(binary.LittleEndian.Uint64(b[len(stampMagic)+8:]))
	return stamp, oldContents, bytes.Equal(b, encodeStamp(stamp, oldContents))
}

func (st *Store) stampsDir() string { return filepath.Join(st.Dir, "stamps") }

func (st *Store) stampPath(id record.VolumeID) string {
	return filepath.Join(st.stampsDir(), id.String())
}

// LogsElsewhere reports whether a faster disk has the store's logs.
func (st *Store) LogsElsewhere() bool { return st.Journal != st.Snapshots }

// SaveStamp durably stores a copy's stamp, or else removes the outdated one. After an error, no checkpoint may store that
// stamp, because the disk would then seem to have gone back in time.
func (st *Store) SaveStamp(id record.VolumeID, stamp sums.Stamp, oldContents record.Seq) error {
	switch err := st.writeStamp(id, encodeStamp(stamp, oldContents)); {
	case err == nil && !st.hasReceipt(id):
		_ = st.writeReceipt(id) // the next checkpoint tries again
	case err != nil && st.RemoveStamp(id) != nil:
		return fmt.Errorf("write %s: %w", st.stampPath(id), err)
	}
	return nil
}

// writeStamp overwrites the file in place, so that it needs no free space. A power cut does not tear one sector.
func (st *Store) writeStamp(id record.VolumeID, encoded []byte) error {
	file, err := st.Files.Open(st.stampPath(id))
	isNew := errors.Is(err, fs.ErrNotExist)
	if isNew {
		file, err = st.createStamp(id)
	}
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.WriteAt(encoded, 0); err != nil {
		return err
	}
	if err := file.Sync(); err != nil || !isNew {
		return err
	}
	return st.Files.SyncDir(st.stampsDir())
}

func (st *Store) createStamp(id record.VolumeID) (datadir.File, error) {
	if err := st.Files.MkdirAll(st.stampsDir()); err != nil {
		return nil, err
	}
	return st.Files.Create(st.stampPath(id))
}

func (st *Store) receiptPath(id record.VolumeID) string {
	return filepath.Join(filepath.Dir(st.LogDir), id.String()+receiptSuffix)
}

func (st *Store) hasReceipt(id record.VolumeID) bool {
	file, err := st.Files.Open(st.receiptPath(id))
	if err == nil {
		_ = file.Close() // nothing was written
	}
	return err == nil
}

func (st *Store) writeReceipt(id record.VolumeID) error {
	// A killed process may have created the stamp without syncing its directories.
	if err := errors.Join(st.Files.SyncDir(st.stampsDir()), st.Files.SyncDir(st.Dir)); err != nil {
		return err
	}
	file, err := st.Files.Create(st.receiptPath(id))
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close(), st.Files.SyncDir(filepath.Dir(st.LogDir)))
}

// LacksStamp reports whether a copy's stamp is older than least, or is missing or damaged although it has a receipt. A disk
// that cannot be read proves nothing.
func (st *Store) LacksStamp(id record.VolumeID, least sums.Stamp) bool {
	b, err := st.readStamp(id)
	if err != nil || least == 0 {
		return false
	}
	if stamp, _, intact := decodeStamp(b); intact {
		return stamp < least
	}
	return st.hasReceipt(id)
}

// StampConfirms reports whether a log of old contents that ends at end has all that the copy had saved at the stamp least.
func (st *Store) StampConfirms(id record.VolumeID, least sums.Stamp, end record.Seq) bool {
	b, err := st.readStamp(id)
	if err != nil {
		return false
	}
	stamp, oldContents, intact := decodeStamp(b)
	return intact && stamp >= least && end >= oldContents
}

// StampRefutes reports whether a log of old contents that ends at end is known to have been longer.
func (st *Store) StampRefutes(id record.VolumeID, end record.Seq) bool {
	b, err := st.readStamp(id)
	if err != nil {
		return false
	}
	_, oldContents, intact := decodeStamp(b)
	return intact && end < oldContents
}

// readStamp returns the bytes of a stamp, with zeroes for those that are missing.
func (st *Store) readStamp(id record.VolumeID) ([]byte, error) {
	b := make([]byte, len(encodeStamp(0, 0)))
	file, err := st.Files.Open(st.stampPath(id))
	if errors.Is(err, fs.ErrNotExist) {
		_, err = st.Files.List(st.Dir) // fails if the disk was unmounted
		return b, err
	} else if err != nil {
		return nil, err
	}
	defer file.Close()
	if _, err := file.ReadAt(b, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return b, nil
}

// RemoveStamp durably deletes a copy's receipt and then its stamp, if it has them.
func (st *Store) RemoveStamp(id record.VolumeID) error {
	if st.IsData() {
		return nil
	}
	if st.LogsElsewhere() {
		if err := datadir.RemoveDir(st.Files, st.receiptPath(id)); err != nil {
			return err
		}
	}
	return datadir.RemoveDir(st.Files, st.stampPath(id))
}

// removeReceipts durably deletes all receipts in dir.
func removeReceipts(files datadir.Files, dir string) error {
	names, err := files.List(dir)
	for _, name := range names {
		if filepath.Ext(name) == receiptSuffix {
			err = errors.Join(err, datadir.RemoveDir(files, filepath.Join(dir, name)))
		}
	}
	return err
}

package stores

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each checkpoint of a copy whose log lies on a faster disk. Does: repeats the stamp of its checksums in a file
// of its own, on the store's disk. Goes to: an opening that finds the checksums lost, and must know whether the whole disk
// went back in time.
//
//	"BRSTAMP1" | stamp u64 | CRC-32C u32 of the bytes before; little-endian

const stampMagic = "BRSTAMP1"

func encodeStamp(stamp sums.Stamp) []byte {
	b := binary.LittleEndian.AppendUint64([]byte(stampMagic), uint64(stamp))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

func (st *Store) stampsDir() string { return filepath.Join(st.Dir, "stamps") }

func (st *Store) stampPath(id record.VolumeID) string {
	return filepath.Join(st.stampsDir(), id.String())
}

// LogsElsewhere reports whether a faster disk has the store's logs.
func (st *Store) LogsElsewhere() bool { return st.Journal != st.Snapshots }

// SaveStamp durably stores a copy's stamp, or else removes the outdated one. After an error, no checkpoint may store that
// stamp, because the disk would then seem to have gone back in time.
func (st *Store) SaveStamp(id record.VolumeID, stamp sums.Stamp) error {
	if err := st.writeStamp(id, stamp); err != nil && st.RemoveStamp(id) != nil {
		return fmt.Errorf("write %s: %w", st.stampPath(id), err)
	}
	return nil
}

// writeStamp overwrites the file in place, so that it needs no free space.
func (st *Store) writeStamp(id record.VolumeID, stamp sums.Stamp) error {
	file, err := st.Files.Open(st.stampPath(id))
	isNew := errors.Is(err, fs.ErrNotExist)
	if isNew {
		file, err = st.createStamp(id)
	}
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.WriteAt(encodeStamp(stamp), 0); err != nil {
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

// StampIsBelow reports whether a copy has an intact stamp that is older than least.
func (st *Store) StampIsBelow(id record.VolumeID, least sums.Stamp) bool {
	file, err := st.Files.Open(st.stampPath(id))
	if err != nil {
		return false
	}
	defer file.Close()
	b := make([]byte, len(encodeStamp(0)))
	_, _ = file.ReadAt(b, 0) // a short read fails the checksum
	stamp := sums.Stamp(binary.LittleEndian.Uint64(b[len(stampMagic):]))
	return stamp < least && bytes.Equal(b, encodeStamp(stamp))
}

// RemoveStamp durably deletes a copy's stamp, if it has one.
func (st *Store) RemoveStamp(id record.VolumeID) error {
	if st.IsData() {
		return nil
	}
	switch err := st.Files.Remove(st.stampPath(id)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	return st.Files.SyncDir(st.stampsDir())
}

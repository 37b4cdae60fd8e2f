package sums

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
)

// comes from: Table.Set, as encoded changes
// does:       appends them to the log in frames, syncs it, and replays it at Open
// goes to:    fold.go, when the log is long

const (
	logHeader  = "BRSUMLOG\x01\x00\x00\x00" // magic, version
	stampBytes = 8
)

// Stamp numbers the frames of a table's log, and only grows. Open uses it to recognize a log that has lost changes.
type Stamp uint64

// stampsSkipped is added to the stamp when a log fails. That passes the frames of any write that failed halfway, and tells
// such a log from an older copy.
const stampsSkipped = 1 << 32

var errOlder = errors.New("the checksum log is whole, but older than the last checkpoint")

// logEnd is the position after a log's last frame.
type logEnd struct {
	logfile.End
	stamp Stamp
}

// appendFrame appends a frame with payload to b, and moves the end past it.
func (e *logEnd) appendFrame(b, payload []byte) []byte {
	e.stamp++
	return e.AppendFrame(b, binary.LittleEndian.AppendUint64(nil, uint64(e.stamp)), payload)
}

// readFrame returns the next frame's payload in buf, and moves the end past it. It returns false at a torn or
// damaged frame, and at the end of the file.
func (e *logEnd) readFrame(r io.Reader, buf *bytes.Buffer) ([]byte, bool) {
	b, next, ok := e.ReadFrame(r, stampBytes, buf)
	if !ok || Stamp(binary.LittleEndian.Uint64(b)) <= e.stamp {
		return nil, false
	}
	*e = logEnd{next, Stamp(binary.LittleEndian.Uint64(b))}
	return b[stampBytes:], true
}

func appendUpdate(b []byte, u *Update) []byte {
	n := uint64(u.Hi - u.Lo)
	b = binary.AppendUvarint(b, uint64(u.Lo))
	if u.Sums == nil {
		return binary.LittleEndian.AppendUint32(binary.AppendUvarint(b, n<<1|1), uint32(u.Fill))
	}
	b = binary.AppendUvarint(b, n<<1)
	for _, s := range u.Sums[:n] {
		b = binary.LittleEndian.AppendUint32(b, uint32(s))
	}
	return b
}

// decode reads the update at the start of b and returns the rest. It reuses the memory of u.Sums.
func (u *Update) decode(b []byte) (rest []byte, ok bool) {
	lo, n := binary.Uvarint(b)
	if n <= 0 {
		return nil, false
	}
	count, m := binary.Uvarint(b[n:])
	blocks := count >> 1
	values := count >> 1
	if count&1 == 1 {
		values = 1
	}
	if m <= 0 || lo >= blocksMax || blocks == 0 || blocks > blocksMax-lo || values > uint64(len(b)-n-m)/4 {
		return nil, false
	}
	*u = Update{Lo: int64(lo), Hi: int64(lo + blocks), Sums: u.Sums[:0]}
	for b = b[n+m:]; values > 0; b, values = b[4:], values-1 {
		s := Sum(binary.LittleEndian.Uint32(b))
		if s == unchanged {
			return nil, false
		}
		u.Sums = append(u.Sums, s)
	}
	if count&1 == 1 {
		u.Fill = u.Sums[0]
		u.Sums = nil
	}
	return b, true
}

// replay loads a log into an empty table. It fails if the last frame's stamp is below least, because the log has then
// lost synced changes. It stops after the frame with the stamp most.
func (t *Table) replay(file logfile.File, least, most Stamp) (logEnd, error) {
	r := bufio.NewReaderSize(io.NewSectionReader(patient{file}, 0, math.MaxInt64), 64<<10)
	got := make([]byte, len(logHeader))
	if _, err := io.ReadFull(r, got); err != nil || string(got) != logHeader {
		return logEnd{}, errors.New("the start of the checksum log is damaged, or the log has another version")
	}
	end := logEnd{End: logfile.Start(nil, logHeader)}
	buf := new(bytes.Buffer)
	b, ok := end.readFrame(r, buf)
	if !ok || len(b)%refBytes != 0 || len(b)/refBytes > blocksMax/regionBlocks {
		return end, errors.New("its root is damaged")
	}
	t.regions = make([]region, len(b)/refBytes)
	for i := range t.regions {
		t.regions[i].ref = decodeRef(b[i*refBytes:])
	}
	var u Update
	for end.stamp < most {
		b, ok = end.readFrame(r, buf)
		if !ok {
			break
		}
		for rest := b; len(rest) > 0; {
			rest, ok = u.decode(rest)
			if !ok {
				return end, fmt.Errorf("the frame before byte %d is malformed", end.Off)
			}
			t.changedBytes.add(t.setLocked(&u))
		}
	}
	if end.stamp < least {
		if n, err := file.ReadAt(got[:1], end.Off); n == 0 && errors.Is(err, io.EOF) && least-end.stamp < stampsSkipped/2 {
			return end, errOlder
		}
		return end, fmt.Errorf("the checksum log is damaged or ends at byte %d, before the last checkpoint", end.Off)
	}
	return end, nil
}

// Sync makes the changes before the call durable. If it cannot, it makes sure that the next Open does not trust the
// files, and the sums stay in memory until the files work again.
func (t *Table) Sync() {
	f := t.files
	f.logging.Lock()
	defer f.logging.Unlock()
	t.appendLocked()
	if f.log != nil && Stamp(f.synced.Load()) != f.end.stamp {
		if err := f.log.Sync(); err != nil {
			f.failLocked(fmt.Errorf("sync %s: %w", f.path(logSuffix), err))
		}
	}
	f.synced.Store(uint64(f.end.stamp))
}

// appendLocked moves the pending changes to the log.
func (t *Table) appendLocked() {
	f := t.files
	t.mu.Lock()
	payload := t.pending
	t.pending = nil
	t.mu.Unlock()
	if len(payload) == 0 {
		return
	}
	if f.log == nil {
		f.end.stamp++ // so that checkpoints with different sums still have different stamps
		return
	}
	off := f.end.Off
	if _, err := f.log.WriteAt(f.end.appendFrame(nil, payload), off); err != nil {
		f.failLocked(fmt.Errorf("append to %s: %w", f.path(logSuffix), err))
		return
	}
	f.logBytes.Add(f.end.Off - off)
}

// failLocked closes and removes the log after an I/O error, because its sums are about to be outdated. Even if the log
// cannot be removed, the next Open rejects it, because it lacks the stamp of every later checkpoint.
func (f *files) failLocked(cause error) {
	if f.log != nil {
		_ = f.log.Close() // it is not needed any more
	}
	f.log = nil
	f.end.stamp += stampsSkipped
	f.synced.Store(uint64(f.end.stamp))
	f.logBytes.Store(0)
	err := f.store().files.Remove(f.path(logSuffix))
	if err == nil {
		err = f.store().files.SyncDir(f.store().dir)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		cause = errors.Join(cause, err)
	}
	f.retryIn.Store(retrySyncs)
	if !f.failed.Swap(true) {
		f.warn("checksums cannot be stored; if the server stops before they can, the next scrub makes them anew", cause)
	}
}

// Stamp returns the log's stamp as of the last Sync. Store it with the checkpoint, and pass it as Options.Least to the
// next Open.
func (t *Table) Stamp() Stamp { return Stamp(t.files.synced.Load()) }

package sums

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
)

// comes from: Table.Set, as encoded changes
// does:       appends them to the log in frames, syncs it, and replays it at Open
// goes to:    fold.go, when the log is long

const (
	magic   = "BRSUMLOG"
	version = 1

	headBytes  = 8 + 4     // magic, version
	frameBytes = 4 + 4 + 8 // checksum, length, stamp

	// payloadMax bounds a frame that is read, in bytes.
	payloadMax = 256 << 20
)

// Stamp numbers the frames of a table's log, and only grows. Open uses it to recognize a log that has lost changes.
type Stamp uint64

// stampsSkipped is added to the stamp when a log fails. That passes the frames of any write that failed halfway, and tells
// such a log from an older copy.
const stampsSkipped = 1 << 32

var errOlder = errors.New("the checksum log is whole, but older than the last checkpoint")

// logEnd is the position after a log's last frame.
type logEnd struct {
	off   int64
	crc   uint32 // of that frame; it seeds the next one's, so that no remnant of a torn tail fits
	stamp Stamp
}

// appendFrame appends a frame with payload to b, and moves the end past it.
func (e *logEnd) appendFrame(b, payload []byte) []byte {
	at := len(b)
	e.stamp++
	b = binary.LittleEndian.AppendUint32(append(b, 0, 0, 0, 0), uint32(len(payload)))
	b = append(binary.LittleEndian.AppendUint64(b, uint64(e.stamp)), payload...)
	e.crc = checksum(e.crc, b[at+4:])
	e.off += int64(len(b) - at)
	binary.LittleEndian.PutUint32(b[at:], e.crc)
	return b
}

// readFrame returns the next frame's payload in buf, and moves the end past it. It returns false at a torn or
// damaged frame, and at the end of the file.
func (e *logEnd) readFrame(r io.Reader, buf []byte) ([]byte, bool) {
	var head [frameBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, false
	}
	n := int(binary.LittleEndian.Uint32(head[4:]))
	if n > payloadMax {
		return nil, false
	}
	for buf = buf[:0]; len(buf) < n; { // in steps, since the length is not checked yet
		have := len(buf)
		buf = append(buf, make([]byte, min(n-have, pendingMax))...)
		if _, err := io.ReadFull(r, buf[have:]); err != nil {
			return nil, false
		}
	}
	crc := checksum(checksum(e.crc, head[4:]), buf)
	stamp := Stamp(binary.LittleEndian.Uint64(head[8:]))
	if crc != binary.LittleEndian.Uint32(head[:]) || stamp <= e.stamp {
		return nil, false
	}
	*e = logEnd{e.off + int64(frameBytes+n), crc, stamp}
	return buf, true
}

func head() []byte { return binary.LittleEndian.AppendUint32([]byte(magic), version) }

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
func (t *Table) replay(file File, least, most Stamp) (logEnd, error) {
	r := bufio.NewReaderSize(io.NewSectionReader(file, 0, math.MaxInt64), 64<<10)
	want := head()
	got := make([]byte, headBytes)
	if _, err := io.ReadFull(r, got); err != nil || string(got) != string(want) {
		return logEnd{}, errors.New("the start of the checksum log is damaged, or the log has another version")
	}
	end := logEnd{off: headBytes, crc: checksum(0, want)}
	b, ok := end.readFrame(r, nil)
	if !ok || len(b)%refBytes != 0 || len(b)/refBytes > blocksMax/regionBlocks {
		return end, errors.New("its root is damaged")
	}
	t.regions = make([]region, len(b)/refBytes)
	for i := range t.regions {
		t.regions[i].ref = decodeRef(b[i*refBytes:])
	}
	var u Update
	for end.stamp < most {
		b, ok = end.readFrame(r, b)
		if !ok {
			break
		}
		for rest := b; len(rest) > 0; {
			rest, ok = u.decode(rest)
			if !ok {
				return end, fmt.Errorf("the frame before byte %d is malformed", end.off)
			}
			t.changedBytes.add(t.setLocked(&u))
		}
	}
	if end.stamp < least {
		if n, err := file.ReadAt(got[:1], end.off); n == 0 && errors.Is(err, io.EOF) && least-end.stamp < stampsSkipped/2 {
			return end, errOlder
		}
		return end, fmt.Errorf("the checksum log is damaged or ends at byte %d, before the last checkpoint", end.off)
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
	off := f.end.off
	if _, err := f.log.WriteAt(f.end.appendFrame(nil, payload), off); err != nil {
		f.failLocked(fmt.Errorf("append to %s: %w", f.path(logSuffix), err))
		return
	}
	f.logBytes.Add(f.end.off - off)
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

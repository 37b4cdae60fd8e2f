package datadir

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/zeebo/xxh3"
)

// Comes from: the state machine's Stores. Does: writes its small state beside the
// records, in the same journal batches, and reads it at the start.
// Goes to: saved.Start.
//
// Each value is a version byte, the XXH3-64 of the rest (little-endian), and JSON. JSON suits values that are
// small, rarely written, and inspected with `journal show`.

// ErrState means that a volume's saved state in the journal is damaged.
var ErrState = errors.New("volume's saved state is damaged")

// The keys of a volume's metadata in the journal.
const (
	keyHard      = "hard"
	keyClientMap = "table"
	keyMemory    = "memory"
	keyScrub     = "scrub" // the state of scrubbing; unknown to the state machine
	// The seals each hold a checksum of the state under "hard"; see Upkeep. Release 0.6.0 checks them too.
	keySeal    = "seal"
	keySummed  = "summed"
	keyTracked = "tracked"
)

const (
	metaHead = 9
	// SamplesMax bounds how many samples of its image a volume's saved state holds, because that state must fit in one
	// metadata value of the journal.
	SamplesMax = 16
)

// metaVersion returns the format version of a key's value. For version 1 of "hard", see older.go.
func metaVersion(key string) byte {
	if key == keyHard {
		return 2
	}
	return 1
}

func encodeMeta(key string, v any) []byte {
	b := CompactJSON(v)
	out := make([]byte, metaHead, metaHead+len(b))
	out[0] = metaVersion(key)
	binary.LittleEndian.PutUint64(out[1:], xxh3.Hash(b))
	return append(out, b...)
}

func decodeMeta(key string, b []byte, v any) error {
	switch {
	case len(b) < metaHead:
		return fmt.Errorf("%w: %q has %d bytes", ErrState, key, len(b))
	case b[0] != metaVersion(key) && !(key == keyHard && b[0] == 1):
		return fmt.Errorf("%w: %q has version %d, this program knows %d", ErrState, key, b[0], metaVersion(key))
	case binary.LittleEndian.Uint64(b[1:]) != xxh3.Hash(b[metaHead:]):
		return fmt.Errorf("%w: the checksum of %q does not match", ErrState, key)
	}
	var err error
	if h, ok := v.(*saved.Hard); ok && b[0] == 1 {
		*h, err = hardOfVersion1(b[metaHead:])
	} else {
		err = json.Unmarshal(b[metaHead:], v)
	}
	if err != nil {
		return fmt.Errorf("%w: %q: %w", ErrState, key, err)
	}
	return nil
}

// MetaOps returns the journal operations that write the state which s holds.
func MetaOps(s *saved.Store) []journal.MetaOp {
	var ops []journal.MetaOp
	if s.Hard != nil {
		ops = append(ops, hardOps(s.Hard)...)
	}
	if s.ClientMap != nil {
		ops = append(ops, journal.MetaOp{Key: keyClientMap, Value: encodeMeta(keyClientMap, s.ClientMap)})
	}
	if s.Memory != nil {
		ops = append(ops, journal.MetaOp{Key: keyMemory, Value: encodeMeta(keyMemory, s.Memory)})
	}
	return ops
}

func hardOps(h *saved.Hard) []journal.MetaOp {
	value := encodeMeta(keyHard, h)
	seal := sealOf(value)
	return []journal.MetaOp{{Key: keyHard, Value: value}, {Key: keySeal, Value: seal}, {Key: keySummed, Value: seal}, {Key: keyTracked, Value: seal}}
}

func sealOf(hard []byte) []byte { return binary.LittleEndian.AppendUint64(nil, xxh3.Hash(hard)) }

// loadMeta decodes the log's metadata value with that key into v. If there is none, it returns false and leaves v
// unchanged.
func loadMeta(l *journal.Log, key string, v any) (bool, error) {
	b, ok, err := l.Meta(key)
	if err != nil || !ok {
		return false, err
	}
	return true, decodeMeta(key, b, v)
}

// LoadHard reads a volume's saved state (name, epochs, in-sync set) for inspection. It returns false if there
// is none.
func LoadHard(l *journal.Log) (saved.Hard, bool, error) {
	var h saved.Hard
	ok, err := loadMeta(l, keyHard, &h)
	return h, ok, err
}

// LoadScrub reads the state of scrubbing into v. It returns false if there is none.
func LoadScrub(l *journal.Log, v any) (bool, error) { return loadMeta(l, keyScrub, v) }

// ScrubOps returns the journal operations that store v as the state of scrubbing. They also delete what
// LoadFinding reads.
func ScrubOps(v any) []journal.MetaOp {
	return []journal.MetaOp{{Key: keyScrub, Value: encodeMeta(keyScrub, v)}, {Key: keyVerify}}
}

// Image describes the image that a volume's journal expects.
type Image struct {
	Size    int64          // bytes; 0: the volume does not exist yet
	Grow    bool           // a crash may have left the file shorter than Size
	Samples []saved.Sample // the checkpoint's samples that no later record touches
}

// LoadSaved reads a volume's startup state from the journal. It reads only the records after the checkpoint or the
// stored client map, so startup time depends on recent writes and not on the journal's size.
//
// Damaged state is never recreated; the volume stays offline instead. The client map cannot be rebuilt, because its
// records are trimmed soon after it is stored, and an empty map would shrink a grown volume to its initial size. A
// resync would restore the map, but an operator who accepts a loss might promote this server first and lose the end of
// the volume. Start.Memory is in no record either, and a server without it would vouch for a member that was restored
// from an old copy (rule M10). A server that starts blank vouches for no one.
func LoadSaved(l *journal.Log) (s saved.Start, img Image, err error) {
	if s, err = LoadState(l); err != nil {
		return s, img, err
	}
	hard := &s.Hard
	s.First, s.Last, s.Bytes = l.First(), l.Last(), l.Bytes()
	if img, err = loadRecords(l, &s); err != nil {
		return s, img, err
	}
	if len(s.Sums) == 0 && s.Last.Seq > 0 {
		s.Sums = []uint64{s.Last.Sum}
	}
	if !hard.State.Epoch.IsZero() {
		img.Size = cmp.Or(s.ClientMap.Size, hard.State.Size)
	}
	if m := hard.Resync; m != nil {
		img.Grow = true
		if m.Target == 0 {
			img.Samples = nil // the resync is still overwriting the image
		}
	}
	return s, img, nil
}

// loadRecords fills s.Sums and s.Marks (checksums and control records) from the records after the checkpoint or the
// stored client map, whichever is older. A damaged record does not stop the server: the next record holds its checksum,
// and package resync fetches it from a peer before it is applied. That also reveals whether it was a mark or a resize.
func loadRecords(l *journal.Log, s *saved.Start) (img Image, err error) {
	img.Samples = slices.Clone(s.Hard.Image)
	from := max(s.First, min(s.ClientMap.AsOf, s.Hard.Checkpoint)+1)
	first := true
	hole := false
	for next := from; next <= s.Last.Seq; {
		err := ReadRecords(l, next, s.Last.Seq, func(rec *record.Record) error {
			if first {
				s.Sums = append(s.Sums, rec.Prev) // record from-1 may be trimmed, but a slave's journal may end with it
			}
			if hole {
				s.Sums[len(s.Sums)-1] = rec.Prev
			}
			first = false
			hole = false
			s.Sums = append(s.Sums, rec.Sum)
			if rec.Seq > s.ClientMap.AsOf && !rec.Kind.ChangesImage() {
				s.Marks = append(s.Marks, rec)
			}
			if rec.Seq > s.Hard.Checkpoint {
				img.Samples = untouched(img.Samples, rec)
				// A crash may have undone a resize that the client map has, because the map reflects applied records
				// and the checkpoint only fsynced ones.
				img.Grow = img.Grow || rec.Kind == record.KindResize && rec.Seq <= s.ClientMap.AsOf
			}
			next = rec.Seq + 1
			return nil
		})
		var c *journal.CorruptError
		if err == nil {
			break
		}
		if !errors.As(err, &c) || c.Seq < next {
			return img, fmt.Errorf("read records %d..%d: %w", next, s.Last.Seq, err)
		}
		if c.Seq > s.ClientMap.AsOf {
			s.Missed = append(s.Missed, c.Seq)
		}
		if c.Seq > s.Hard.Checkpoint {
			img.Samples = nil // the damaged record may have changed any sample
		}
		if hole { // two damaged records in a row: the first one's checksum is unknown
			s.Sums = s.Sums[:0]
		}
		s.Sums = append(s.Sums, 0) // a placeholder, filled in from the next record or the journal's end
		first = false
		hole = true
		next = c.Seq + 1
	}
	if hole {
		s.Sums[len(s.Sums)-1] = s.Last.Sum
	}
	return img, nil
}

// untouched filters the image's samples in place, and returns those whose bytes rec does not change.
func untouched(samples []saved.Sample, rec *record.Record) []saved.Sample {
	return slices.DeleteFunc(samples, func(x saved.Sample) bool {
		switch {
		case rec.Kind == record.KindResize:
			return x.Off+x.Len > rec.Length
		case rec.Kind.ChangesImage():
			return rec.Extent().Overlaps(record.Extent{Lo: x.Off, Hi: x.Off + x.Len})
		}
		return false
	})
}

// readBytes bounds the bytes read through one iterator, because an open iterator pins trimmed data on disk.
const readBytes = 8 << 20

// ReadRecords calls fn for each record with a number in [from, to]. It reads in batches, so the range may be of any
// size.
func ReadRecords(l *journal.Log, from, to record.Seq, fn func(*record.Record) error) error {
	for from <= to {
		next, err := l.Read(from, to, readBytes, fn)
		if err != nil {
			return err
		}
		from = next
	}
	return nil
}

// sumOf returns the header checksum of record seq, if s.Sums has it.
func sumOf(s *saved.Start, seq record.Seq) (uint64, bool) {
	i := int64(seq) - int64(s.Last.Seq) + int64(len(s.Sums)) - 1
	if i < 0 || i >= int64(len(s.Sums)) {
		return 0, false
	}
	return s.Sums[i], true
}

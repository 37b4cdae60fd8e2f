package archive

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Head lists the records of an archived volume. Servers replace it by
// compare-and-swap, and it may lag behind the stored records (see inventory.go).
type Head struct {
	Version int             `json:"version"`
	Volume  record.VolumeID `json:"volume"`
	Cluster string          `json:"cluster"`
	Name    string          `json:"name"`
	Size    int64           `json:"size_bytes"` // at the end of the newest line
	Server  string          `json:"server"`     // the writer
	Written time.Time       `json:"written"`    // by its clock
	// Lines are the gapless runs of records, ascending. Invariant: 1 <= len(Lines) <= linesMax.
	Lines []Line `json:"lines"`
	// Epochs lists the masterships that the cluster remembers. It determines which stored records still
	// belong to the volume's history.
	Epochs []Epoch `json:"epochs"`
	// Fills lists the numbers that are no moments, ascending. It serves only the list, because a server of 0.4.0 drops it.
	Fills []writers.Span `json:"fills,omitempty"`
}

// Epoch marks the start of a mastership.
type Epoch struct {
	Epoch record.Epoch `json:"epoch"`
	First record.Seq   `json:"first"` // its first record
	Sum   uint64       `json:"sum,string"`
}

// InHistory reports whether r belongs to the volume's history: its epoch is known, and it precedes the next
// one.
func (h *Head) InHistory(r *record.Record) bool {
	i := slices.IndexFunc(h.Epochs, func(e Epoch) bool { return e.Epoch == r.Epoch })
	return i >= 0 && (i == len(h.Epochs)-1 || r.Seq < h.Epochs[i+1].First)
}

// Line is the gapless run of records (From, To].
type Line struct {
	From TimedPos `json:"from"`
	To   TimedPos `json:"to"`
	// hole is set if the stored head does not record the gap before this line, which means that the store
	// lost records.
	hole bool
}

// Contains reports whether b lies on l, as far as its name shows.
func (l Line) Contains(b BaseName) bool {
	return b.From.Seq >= l.From.Seq && b.At.Seq <= l.To.Seq && (b.At.Seq < l.To.Seq || b.At == l.To.Pos)
}

// TimedPos is a position in the volume's history together with its time.
type TimedPos struct {
	record.Pos
	Time int64 // the record's time, in Unix nanoseconds
}

type timedPosJSON struct {
	Number record.Seq `json:"number"`
	Sum    string     `json:"sum"`
	Time   time.Time  `json:"time"`
}

// MarshalJSON encodes the sum as 16 hexadecimal digits, because JSON numbers cannot hold 64 bits.
func (p TimedPos) MarshalJSON() ([]byte, error) {
	return json.Marshal(timedPosJSON{p.Seq, hex16(p.Sum), time.Unix(0, p.Time).UTC()})
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *TimedPos) UnmarshalJSON(b []byte) error {
	var j timedPosJSON
	if err := json.Unmarshal(b, &j); err != nil {
		return err
	}
	sum, err := strconv.ParseUint(j.Sum, 16, 64)
	if err != nil {
		return fmt.Errorf("header sum %q: %w", j.Sum, err)
	}
	*p = TimedPos{record.Pos{Seq: j.Number, Sum: sum}, j.Time.UnixNano()}
	return nil
}

const (
	headVersion = 1
	// linesMax bounds the lines of a head. Beyond it the oldest line is dropped and can no longer be
	// restored.
	linesMax = 1024
	// headBytes bounds the size of a head.
	headBytes = 4 << 20
)

// End returns the end of the newest line.
func (h *Head) End() TimedPos { return h.Lines[len(h.Lines)-1].To }

// Begin starts a new line at a place, unless the newest line ends there.
func (h *Head) Begin(at TimedPos) {
	if n := len(h.Lines); n > 0 && h.End() == at {
		return
	}
	h.Lines = append(h.Lines, Line{From: at, To: at})
	if n := len(h.Lines) - linesMax; n > 0 {
		h.Lines = slices.Clone(h.Lines[n:])
	}
}

func (h *Head) clone() *Head {
	c := *h
	c.Lines, c.Epochs = slices.Clone(h.Lines), slices.Clone(h.Epochs)
	c.Fills = slices.Clone(h.Fills)
	return &c
}

// Archive is the archive of one volume. It is safe for concurrent use.
type Archive struct {
	Store  Store
	Key    Key
	Volume record.VolumeID
	Gate   *pacer.Gate // paces the copying of bases; may be nil

	decoding *pacer.Gate // paces the opening of objects; may be nil
	near     *nearMoment // set by Near
}

const (
	headsDir   = "heads"
	volumesDir = "volumes"
)

func (a *Archive) headName() string { return join(headsDir, a.Volume.String()) }

// Head reads the volume's head. It returns ErrMissing if there is none.
func (a *Archive) Head(ctx context.Context) (*Head, error) {
	b, err := a.Store.Get(ctx, a.headName(), headBytes+1024)
	if err != nil {
		return nil, err
	}
	return a.openHead(b)
}

func (a *Archive) openHead(b []byte) (*Head, error) {
	h, name := new(Head), a.headName()
	if err := openJSON(a.Key, kindHead, name, b, h); err != nil {
		return nil, err
	}
	if h.Version != headVersion || len(h.Lines) == 0 || h.Volume != a.Volume {
		return nil, fmt.Errorf("%s: %w: version %d, volume %s, %d lines", name, ErrCorrupt, h.Version, h.Volume, len(h.Lines))
	}
	return h, nil
}

func openJSON(k Key, is kind, name string, b []byte, into any) error {
	content, err := k.open(is, name, b, headBytes)
	if err != nil {
		return err
	}
	if err := decodeJSON(content, into); err != nil {
		return fmt.Errorf("%s: %w: %w", name, ErrCorrupt, err)
	}
	return nil
}

// sealHead encodes h as an object.
func (a *Archive) sealHead(h *Head) ([]byte, error) {
	h.Version, h.Volume = headVersion, a.Volume
	return a.sealJSON(kindHead, a.headName(), h)
}

func (a *Archive) sealJSON(is kind, name string, what any) ([]byte, error) {
	b, err := json.Marshal(what)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", name, err)
	}
	return a.Key.seal(is, name, record.CodecNone, b, len(b)), nil
}

// dir returns the path of one of the volume's directories.
func (a *Archive) dir(what string) string { return join(volumesDir, a.Volume.String(), what) }

const (
	partsDir  = "records"
	basesDir  = "bases"
	chunksDir = "chunks"
	locksDir  = "locks"
)

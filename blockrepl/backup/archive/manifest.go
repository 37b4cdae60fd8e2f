package archive

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Manifest lists the records of an archived volume. Servers replace it by
// compare-and-swap, and it may lag behind the stored records (see inventory.go).
type Manifest struct {
	Version int             `json:"version"`
	Volume  record.VolumeID `json:"volume"`
	Cluster string          `json:"cluster"`
	Name    string          `json:"name"`
	Size    int64           `json:"size_bytes"` // the volume's size at the end of the newest timeline
	Server  string          `json:"server"`     // the server that wrote this manifest
	Written time.Time       `json:"written"`    // by that server's clock
	// Timelines are the gapless runs of records, ascending. Invariant: 1 <= len(Timelines) <= timelinesMax.
	Timelines []Timeline `json:"lines"`
	// Epochs lists the masterships that the cluster remembers. It determines which stored records still
	// belong to the volume's history.
	Epochs []Epoch `json:"epochs"`
	// Abandonments excludes the stored records and bases that the volume has abandoned.
	Abandonments Abandonments `json:"abandoned,omitempty"`
	// Forked is set while a living master has stored another branch than that of Timelines. Epochs then exclude no branch.
	Forked bool `json:"forked,omitempty"`
	// Listed is the epoch from which Abandonments lists every branch that the volume has left, or zero. Release 0.5.0 listed
	// none, so only the epochs exclude a branch that ends in an earlier epoch.
	Listed record.Epoch `json:"listed_from,omitzero"`
	// Fills lists the ranges of records that rollbacks and other bulk writes made, whose states are not consistent,
	// ascending. Only the list of backups uses it, because a manifest of 0.4.0 lacks the field.
	Fills []writers.Span `json:"fills,omitempty"`
	// Break is the number of the volume's newest break (writers.Break), or 0.
	Break record.Seq `json:"break,omitempty"`
	// Proof is the outcome of the comparisons with the volume.
	Proof Proof `json:"proof,omitzero"`
	// Rebuilt is the last archived number at the time when the manifest was rebuilt from the other objects, or 0. Proof and
	// Abandonments may lack what was known until then.
	Rebuilt record.Seq `json:"rebuilt,omitempty"`
}

// Forgets reports whether h was rebuilt, and so may have forgotten that the state after the record seq is wrong. h may be nil.
func (h *Manifest) Forgets(seq record.Seq) bool {
	return h != nil && h.Rebuilt != 0 && !h.Proof.BeginsBy(seq)
}

// Epoch marks the record at which one master's leadership began.
type Epoch struct {
	Epoch record.Epoch `json:"epoch"`
	First record.Seq   `json:"first"` // its first record
	Sum   uint64       `json:"sum,string"`
}

// InHistory reports whether r belongs to the volume's history: its epoch is known, and it precedes the next
// one.
func (h *Manifest) InHistory(r *record.Record) bool {
	i := slices.IndexFunc(h.Epochs, func(e Epoch) bool { return e.Epoch == r.Epoch })
	return i >= 0 && (i == len(h.Epochs)-1 || r.Seq < h.Epochs[i+1].First)
}

// Timeline is the gapless run of records (From, To].
type Timeline struct {
	From TimedPos `json:"from"`
	To   TimedPos `json:"to"`
	// Hole is set if the stored manifest does not record the gap before this timeline, which means that the store lost
	// records.
	Hole bool `json:"-"`
}

// Contains reports whether base b lies on the timeline, as far as the positions in its name show.
func (l Timeline) Contains(b BaseName) bool {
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
	return json.Marshal(timedPosJSON{p.Seq, Hex16(p.Sum), time.Unix(0, p.Time).UTC()})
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
	// ManifestVersion is the version of the manifests that this release writes.
	ManifestVersion = 1
	// timelinesMax bounds the timelines of a manifest. Beyond it the oldest timeline is dropped and can no longer be
	// restored.
	timelinesMax = 1024
)

// End returns the end of the newest timeline.
func (h *Manifest) End() TimedPos { return h.Timelines[len(h.Timelines)-1].To }

// Begin starts a new timeline at a position, unless the newest timeline ends there.
func (h *Manifest) Begin(at TimedPos) {
	if n := len(h.Timelines); n > 0 && h.End() == at {
		return
	}
	h.Timelines = append(h.Timelines, Timeline{From: at, To: at})
	if n := len(h.Timelines) - timelinesMax; n > 0 {
		h.Timelines = slices.Clone(h.Timelines[n:])
	}
}

func (h *Manifest) clone() *Manifest {
	c := *h
	c.Timelines = slices.Clone(h.Timelines)
	c.Epochs = slices.Clone(h.Epochs)
	c.Fills = slices.Clone(h.Fills)
	return &c
}

// Archive is the archive of one volume. It is safe for concurrent use.
type Archive struct {
	Store  objstore.Store
	Key    Key
	Volume record.VolumeID
	Gate   *pacer.Gate // paces the copying of bases; may be nil

	Decoding *pacer.Gate // paces the verifying and decoding of objects; may be nil
	near     *nearMoment // set by Near
}

// ManifestName returns the name of the volume's manifest.
func (a *Archive) ManifestName() string {
	return objstore.Join(objstore.ManifestsDir, a.Volume.String())
}

// Manifest reads the volume's manifest. It returns ErrMissing if there is none.
func (a *Archive) Manifest(ctx context.Context) (*Manifest, error) {
	b, err := a.Store.Get(ctx, a.ManifestName(), objstore.ManifestBytes+1024)
	if err != nil {
		return nil, err
	}
	return a.openManifest(b)
}

func (a *Archive) openManifest(b []byte) (*Manifest, error) {
	h := new(Manifest)
	name := a.ManifestName()
	if err := openJSON(a.Key, kindManifest, name, b, h); err != nil {
		return nil, err
	}
	if h.Version != ManifestVersion || len(h.Timelines) == 0 || h.Volume != a.Volume {
		return nil, fmt.Errorf("%s: %w: version %d, volume %s, %d lines", name, objstore.ErrCorrupt, h.Version, h.Volume, len(h.Timelines))
	}
	return h, nil
}

func openJSON(k Key, is kind, name string, b []byte, into any) error {
	content, err := k.open(is, name, b, objstore.ManifestBytes)
	if err != nil {
		return err
	}
	if err := decodeJSON(content, into); err != nil {
		return fmt.Errorf("%s: %w: %w", name, objstore.ErrCorrupt, err)
	}
	return nil
}

// SealManifest encodes h as an object.
func (a *Archive) SealManifest(h *Manifest) ([]byte, error) {
	h.Version = ManifestVersion
	h.Volume = a.Volume
	return a.sealJSON(kindManifest, a.ManifestName(), h)
}

func (a *Archive) sealJSON(is kind, name string, what any) ([]byte, error) {
	b, err := json.Marshal(what)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", name, err)
	}
	return a.Key.seal(is, name, record.CodecNone, b, len(b)), nil
}

// Dir returns the path of one of the volume's directories.
func (a *Archive) Dir(what string) string {
	return objstore.Join(objstore.VolumesDir, a.Volume.String(), what)
}

// manifestFillsMax bounds Manifest.Fills. Beyond it the oldest fill is dropped, so the list of backups shows its
// states as restorable, although a restore still refuses them.
const manifestFillsMax = 1024

// noteFills replaces the newest fills in the manifest by known, the fills that this server knows of. It keeps the older
// ones as far as the archive reaches back.
func (h *Manifest) noteFills(known []writers.Span) {
	older := slices.DeleteFunc(slices.Clone(h.Fills), func(s writers.Span) bool {
		return s.Ended == 0 || len(known) > 0 && s.Ended > known[0].Began
	})
	all := slices.DeleteFunc(append(older, known...), func(s writers.Span) bool { return s.Ended != 0 && s.Ended <= h.Timelines[0].From.Seq })
	h.Fills = all[max(0, len(all)-manifestFillsMax):]
}

func hides(fills []writers.Span, seq record.Seq) bool {
	return slices.ContainsFunc(fills, func(s writers.Span) bool { return s.Hides(seq) })
}

// Abandoned reports whether the record with this epoch and number has dropped out of the volume's history, because a
// later epoch began at or before that number.
func (h *Manifest) Abandoned(epoch record.Epoch, seq record.Seq) bool {
	return !epoch.IsZero() && slices.ContainsFunc(h.Epochs, func(e Epoch) bool { return epoch.Less(e.Epoch) && e.First <= seq })
}

// EpochAt returns the epoch of a record as far as h knows it, or zero.
func (h *Manifest) EpochAt(seq record.Seq) (epoch record.Epoch) {
	for _, e := range h.Epochs {
		if e.First <= seq {
			epoch = e.Epoch
		}
	}
	return epoch
}

// Forget drops the timelines that end before all bases.
func (h *Manifest) Forget(bases []BaseName) {
	if len(bases) == 0 {
		return
	}
	low := LowestStart(bases)
	last := len(h.Timelines) - 1
	h.Timelines = append(slices.DeleteFunc(slices.Clone(h.Timelines[:last]), func(l Timeline) bool { return l.To.Seq <= low }), h.Timelines[last])
}

// WithLongRetries returns the archive with retries for objstore.WorkPatience, unless it comes from Near.
func (a *Archive) WithLongRetries() *Archive {
	if a.near != nil { // no long retries, because a client is waiting
		return a
	}
	return &Archive{Store: objstore.WithRetries(a.Store, objstore.WorkPatience, nil), Key: a.Key, Volume: a.Volume, Gate: a.Gate}
}

// FormatMoment formats a time, in nanoseconds since 1970, for a message.
func FormatMoment(ns int64) string { return client.FormatTime(time.Unix(0, ns)) }

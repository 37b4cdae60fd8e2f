package writers

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A standby follows a volume of another cluster, its source. The standby's state is part of the client map, so it
// changes in the order of the writes, and every copy has the state together with the content that it describes (rule
// Y2).

const (
	// FollowerIdentity is the identity under which a master writes to a standby.
	FollowerIdentity = "blockrepl standby"
	// ConsistentSnapshot is the name of the snapshot that holds a standby's last consistent state during a
	// DirtyInterval. The stored name uses "whole" for consistent.
	ConsistentSnapshot = "standby-whole"
)

// Phase says who may write to a volume.
type Phase string

// The phases.
const (
	Active     Phase = ""           // clients may write
	Following  Phase = "following"  // only the master writes, as FollowerIdentity
	Activating Phase = "activating" // only the rollback to ConsistentSnapshot writes
	Superseded Phase = "superseded" // only the clients in Successor.Spared may write; package volume keeps the others out
)

// Standby is a volume's state in disaster recovery: which volume it follows or has followed, how far it has come, and
// which volume has replaced it. It is immutable.
type Standby struct {
	// Seq is the number of the record that stored this state, or 0 for the state of a new standby. In a mark it is
	// the Seq of the state to replace.
	Seq   record.Seq `json:"seq"`
	Phase Phase      `json:"phase,omitempty"`
	// Began is the record with which the volume began to follow Source. Ended is the record with which it last stopped
	// being a standby.
	Began record.Seq `json:"began,omitempty"`
	Ended record.Seq `json:"ended,omitempty"`
	// Family is the original volume from which this one descends through standbys. Generation counts the activations in
	// that family. A standby has the same values as its source.
	Family     record.VolumeID `json:"family"`
	Generation int             `json:"generation,omitempty"`
	Activated  int64           `json:"activated,omitempty"` // ns since 1970
	// Yielded is when the volume last went from active to standby, in ns since 1970, or 0.
	Yielded int64 `json:"yielded,omitempty"`

	Source        Source         `json:"source,omitzero"`
	Has           Moment         `json:"has,omitzero"` // the last consistent state of the source that the standby has reached, or zero
	DirtyInterval *DirtyInterval `json:"stretch,omitempty"`
	Successor     *Successor     `json:"successor,omitempty"` // set while Superseded
	// Proof is a client.Proof: the outcome of the comparisons with Source.
	Proof json.RawMessage `json:"proof,omitempty"`
	// Rebuilt is zero unless the source's manifest had to be rebuilt.
	Rebuilt Rebuilt `json:"rebuilt,omitzero"`
}

// Rebuilt describes the states of a volume of which its rebuilt manifest may have forgotten that they are wrong or
// abandoned.
type Rebuilt struct {
	Volume record.VolumeID `json:"volume"`
	Proven record.Seq      `json:"proven,omitempty"` // the first number that the manifest knows to be proven, or 0
}

// Includes reports whether m is one of those states.
func (r Rebuilt) Includes(m Moment) bool {
	return !r.Volume.IsZero() && m.Volume == r.Volume && (r.Proven == 0 || m.Seq < r.Proven)
}

// Source is the volume that a standby follows, as last seen.
type Source struct {
	Archive string          `json:"archive"` // the id of a backupmeta.Follow
	Volume  record.VolumeID `json:"volume"`
	Name    string          `json:"name,omitempty"` // the source's name; set once the standby has that name too
	// Renamed is the source's new name until the standby has been renamed too.
	Renamed string `json:"renamed,omitempty"`
	// Since is the record with which the source itself last stopped being a standby (its Standby.Ended). The source's
	// earlier states belong to an earlier generation.
	Since   record.Seq        `json:"since,omitempty"`
	Removed bool              `json:"removed,omitempty"`
	Options map[string]string `json:"options,omitempty"` // the source's options that the standby has adopted
}

// Moment is the state of a volume after one record.
type Moment struct {
	Volume record.VolumeID `json:"volume"`
	Seq    record.Seq      `json:"seq"`
	Sum    uint64          `json:"sum,omitempty"` // the checksum of the record's header; 0 if the archive does not show it
	Epoch  record.Epoch    `json:"epoch,omitzero"`
	Time   int64           `json:"time"` // ns since 1970
	// EpochSum is the checksum of the epoch's first record, or 0; see epochs.Position.
	EpochSum uint64 `json:"epoch_sum,omitempty"`
	// Break is the number of the source's newest break that the standby has replayed since it last copied a base, or 0.
	Break record.Seq `json:"break,omitempty"`
	// Void is set if the source's records cannot continue the standby's content at this state, because the source has
	// abandoned the state, or the operator has accepted another image of the standby.
	Void bool `json:"void,omitempty"`
}

// Pos returns the position of the moment's record.
func (m Moment) Pos() record.Pos { return record.Pos{Seq: m.Seq, Sum: m.Sum} }

// DirtyInterval describes a standby whose content is being changed from one state of the source to another, and is not
// consistent meanwhile.
type DirtyInterval struct {
	// Replaying the records (From, Upto] on the present content yields the source at Upto. Both are zero if nothing
	// is known of the content.
	From Moment `json:"from,omitzero"`
	Upto Moment `json:"upto,omitzero"`
	// Fill is the fill (such as a rollback) that was open in the source at From. The source's states are not consistent
	// until that fill ends. Release 0.4.0 has stored only Rollback, which repeats Fill.Rollback. Use
	// Filling and SetFilling.
	Rollback string `json:"rollback,omitempty"`
	Fill     Fill   `json:"fill,omitzero"`
}

// Filling returns the fill that was open in the source at From.
func (x DirtyInterval) Filling() Fill {
	if x.Rollback != "" && !x.Fill.IsOpen() {
		return Fill{Span: Span{Kind: FillRollback, Began: x.From.Seq}, Unseen: true, Rollback: x.Rollback}
	}
	return x.Fill
}

// SetFilling is the inverse of Filling.
func (x *DirtyInterval) SetFilling(f Fill) {
	x.Fill = f
	x.Rollback = f.Rollback
}

// Successor is the activated standby of a volume, in another cluster.
type Successor struct {
	Volume     record.VolumeID `json:"volume"`
	Cluster    string          `json:"cluster"`
	Generation int             `json:"generation"`
	Activated  int64           `json:"activated"` // ns since 1970
	// Spared lists the clients that may keep writing, because they have stayed connected since the successor was found.
	Spared []string `json:"spared,omitempty"`
}

// Copied reports whether a snapshot is one that this standby has copied from the volume that it follows. seq is the
// snapshot's record number. source is the original snapshot's record number, or 0 if there is no original. s may be
// nil.
func (s *Standby) Copied(seq, source record.Seq) bool {
	return s.IsStandby() && source != 0 && seq > s.Began
}

// IsStandby reports whether the volume is a standby, to which clients may not write. s is nil for an ordinary volume.
func (s *Standby) IsStandby() bool {
	return s != nil && (s.Phase == Following || s.Phase == Activating)
}

// Moves reports whether the standby's content may be inconsistent: it is in a dirty interval, or its first copy is not
// complete.
func (s *Standby) Moves() bool { return s.IsStandby() && (s.DirtyInterval != nil || s.Has == Moment{}) }

// Vouches reports whether replacing the state s by next asserts that the follower's writes have arrived. That is so if
// next ends the dirty interval of s, or says from which state of the source it continues.
func (s *Standby) Vouches(next *Standby) bool {
	return s != nil && s.DirtyInterval != nil && next.Phase == Following && (next.DirtyInterval == nil || next.DirtyInterval.From != Moment{})
}

// Birth encodes the initial state of a new standby as the value of the setting roster.KeyStandby.
func (s *Standby) Birth() string {
	return fmt.Sprintf("%s,%s,%s,%d", s.Source.Archive, s.Source.Volume, s.Family, s.Generation)
}

// Born is the inverse of Birth. It returns nil for "".
func Born(value string) *Standby {
	if value == "" {
		return nil
	}
	s := &Standby{Phase: Following}
	var source, family string
	// Parse errors are ignored, so that a value which this version cannot read still yields a standby and keeps clients
	// out.
	_, _ = fmt.Sscan(strings.ReplaceAll(value, ",", " "), &s.Source.Archive, &source, &family, &s.Generation)
	_ = s.Source.Volume.UnmarshalText([]byte(source))
	_ = s.Family.UnmarshalText([]byte(family))
	return s
}

// setStandby applies the standby state that the mark with number seq carries. It ends all attachments if the volume
// becomes a standby, or stops being one.
func (t *ClientMap) setStandby(next Standby, seq record.Seq, at int64) {
	// The client map of a new standby has no Standby yet, so an attached follower also shows that the volume is a
	// standby.
	was := t.Standby.IsStandby() || t.Rival(FollowerIdentity, true).Attached
	if next.IsStandby() != was {
		t.endAll(uint64(max(0, at)))
	}
	switch {
	case !next.IsStandby() && was:
		next.Ended = seq
	case next.IsStandby() && (t.Standby == nil || !was || next.Source.Volume != t.Standby.Source.Volume):
		next.Began = seq
		next.Proof = nil
	}
	next.Seq = seq
	t.Standby = &next
}

// Needs reports whether the standby depends on that snapshot, so that no command may change it. s may be nil.
func (s *Standby) Needs(snapshot string) bool {
	return snapshot == ConsistentSnapshot && s.IsStandby() && (s.DirtyInterval != nil || s.Phase == Activating)
}

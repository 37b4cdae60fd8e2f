package writers

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A fill is a run of records with which a server itself writes a volume's content. Two marks (control records)
// enclose it. During a fill the content is a mixture that no client has seen, so the states between the two marks
// are never restored, cloned or activated (rule H2).
//
//	fill               begins with                     ends with
//	rollback           Rollback.Begin                  Rollback.End
//	init               BeginLoad                       EndLoad
//	restore, clone     a Job                           the Job with Done
//	import             the attach of ImportIdentity    its detach, or a snapshot
//	init of 0.4.0      the attach of InitIdentity      its detach
//	time as a standby  a Standby that follows          a Standby that is active
//
// A fill that begins during another one continues it. A client that writes ends every fill, because that client builds
// on the content as it is. Its attach mark stands for its first write, unless the mark is passive (passive.go).

// FillKind says which operation has begun a fill, a run of records with which a server rewrites the volume.
type FillKind string

// The kinds of fills.
const (
	FillRollback FillKind = "rollback"
	FillLoad     FillKind = "load" // the initial content is written by `volume init`, a restore, a clone or an import
	FillStandby  FillKind = "standby"
)

// Activity says what the volume was doing, for a message.
func (k FillKind) Activity() string {
	switch k {
	case FillRollback:
		return "in the middle of a rollback"
	case FillStandby:
		return "a standby"
	}
	return "being filled by an init, a restore, a clone or an import"
}

// Span is the run of records of one fill. The volume is consistent after record Began and after record Ended, but not
// in between.
type Span struct {
	Kind    FillKind   `json:"kind"`
	Began   record.Seq `json:"began"`
	BeganAt int64      `json:"began_at"`        // ns since 1970
	Ended   record.Seq `json:"ended,omitempty"` // 0 while the fill is open
	EndedAt int64      `json:"ended_at,omitempty"`
}

// Hides reports whether the state after record seq lies inside the fill, and is therefore inconsistent.
func (s Span) Hides(seq record.Seq) bool {
	return s.Began != 0 && s.Began < seq && (s.Ended == 0 || seq < s.Ended)
}

// Load is the payload of the marks (control records) before and after `volume init` writes a volume's initial content.
type Load struct {
	// Writer is 0 in the mark that begins an init. In the mark that ends the init, Writer is the generation of the
	// attachment that wrote the content, so that a late mark cannot end the next init.
	Writer record.Seq `json:"writer,omitempty"`
}

// BeginLoad returns the mark (control record) that announces that `volume init` will attach and write the volume's
// initial content.
func BeginLoad() Command { return Command{Done: true, Load: &Load{}} }

// EndLoad returns the mark (control record) that follows the last write of `volume init`, and so declares the initial
// content complete. writer is the generation of the attachment that wrote the content.
func EndLoad(writer record.Seq) Command { return Command{Done: true, Load: &Load{Writer: writer}} }

// Fill describes the fill that is in progress (open) at one record number. It is zero if no fill is.
type Fill struct {
	Span
	// Unseen is set if the fill's first mark was not seen, so that the fill began at an unknown record before Began.
	Unseen bool `json:"unseen,omitempty"`

	Rollback string `json:"rollback,omitempty"` // the name of the running rollback, or unknownRollback
	Standby  bool   `json:"standby,omitempty"`
	// Marked is set during a load (an init, restore, clone or import) that will end with a mark of its own. Any other
	// load ends when Writer detaches.
	Marked bool       `json:"marked,omitempty"`
	Writer record.Seq `json:"writer,omitempty"` // the generation of the attachment that writes the content
	Import bool       `json:"import,omitempty"` // the attachment Writer belongs to an import
}

// unknownRollback stands for the name of a rollback whose first mark was not seen. No snapshot has this name.
const unknownRollback = "?"

// IsOpen reports whether a fill is in progress, or was interrupted.
func (f Fill) IsOpen() bool { return f.Rollback != "" || f.Standby || f.loads() }

func (f Fill) loads() bool { return f.Marked || f.Writer != 0 }

// AwaitsMark reports whether the fill stays open until a command ends it with a mark. Any other fill ends with its
// writer's detach, which is lost if the writer's server dies, although the content may be complete.
func (f Fill) AwaitsMark() bool { return f.Rollback != "" || f.Standby || f.Marked }

// Spoils reports whether a snapshot at record seq, where the fill f is open, has inconsistent content. A standby's fill
// does not count, because a standby takes snapshots only of consistent states.
func (f Fill) Spoils(seq record.Seq) bool {
	return (f.Rollback != "" || f.loads()) && (f.Began < seq || f.Unseen)
}

// After returns the fill that is open after record r, given that f was open before r.
func (f Fill) After(r *record.Record) Fill {
	c, _ := ChangeOf(r)
	return f.after(&c)
}

func (f Fill) after(c *Change) Fill {
	next := f
	m := c.mark
	switch {
	case m == nil, m.Passive:
		return f
	case m.Writes != 0:
		next.Marked = false
		next.Writer = 0
	case !m.Detach:
		next.attach(m, c.Seq)
	case c.attachment != 0:
		if !f.Marked && c.attachment == uint64(f.Writer) {
			next.Writer = 0
		}
	case m.Command != nil:
		next.command(m)
	}
	if !next.IsOpen() {
		return Fill{}
	}
	if !f.IsOpen() {
		next.Span = Span{Kind: FillLoad, Began: c.Seq, BeganAt: c.at}
		next.Unseen = !m.Detach && !next.loads() || standbySince(m) != 0
		if next.Rollback != "" {
			next.Kind = FillRollback
		}
	}
	if next.Standby {
		next.Kind = FillStandby
	}
	return next
}

func (f *Fill) attach(m *MarkPayload, gen record.Seq) {
	job, isJob := ParseJob(m.Identity)
	switch {
	case isJob:
		f.Marked = !job.Done
		f.Writer = 0
	case m.Identity == InitIdentity, m.Identity == ImportIdentity:
		f.Writer = gen
		f.Import = m.Identity == ImportIdentity
	case m.Identity == FollowerIdentity:
		f.Standby = true
	// In a mark of release 0.4.0 a client may be called RollbackIdentity, but never with a takeover.
	case m.Identity == RollbackIdentity && m.Takeover:
		if f.Rollback == "" {
			f.Rollback = unknownRollback
		}
	default:
		*f = Fill{}
	}
}

func (f *Fill) command(m *MarkPayload) {
	b := m.Command
	switch {
	case b.RollbackTo != 0: // a rollback overwrites what an interrupted load has left
		f.Rollback = b.Name
		f.Marked = false
		f.Writer = 0
	case b.Name != "" && (b.Done || b.Remove) && (b.Name == f.Rollback || f.Rollback == unknownRollback):
		f.Rollback = ""
	case b.Name != "" && !b.Done && !b.Remove && f.Import && !f.Marked:
		f.Writer = 0 // A server takes no snapshot during an import, so the import has ended, and its detach was lost.
	case b.Load == nil:
	case b.Load.Writer == 0:
		f.Marked = true
		f.Writer = 0
	case b.Load.Writer == f.Writer:
		f.Marked = false
		f.Writer = 0
	}
	if m.Standby != nil {
		f.Standby = m.Standby.IsStandby()
	}
	if f.Standby { // A standby's first copy overwrites what an interrupted load has left.
		f.Marked = false
		f.Writer = 0
	}
}

// standbySince returns the number of an earlier mark from the same period as a standby as m, or 0. It returns 0 for the
// period's first mark, whose Began still refers to the previous period.
func standbySince(m *MarkPayload) record.Seq {
	if s := m.Standby; s.IsStandby() && s.Began > s.Ended {
		return s.Began
	}
	return 0
}

// endsEveryFill reports whether the volume is consistent after the mark c, whichever fill was open before it.
func endsEveryFill(c *Change) bool {
	if m := c.mark; m.Detach {
		return m.Standby != nil && m.Standby.Phase == Active
	}
	return !c.mark.Passive && !Fill{}.after(c).IsOpen()
}

// FillAt returns the fill that is open after record seq. The parameter consistent is a record after which the volume is
// known to be consistent, or 0. get returns a record, or nil if the record is gone. sure is false if the search ended
// at a record that is gone.
//
// FillAt searches backwards, and reads few records: no fill begins or ends while one attachment keeps writing, so the
// search goes from a write straight to the attach mark of its writer.
func FillAt(seq, consistent record.Seq, get func(record.Seq) (*record.Record, error)) (f Fill, sure bool, err error) {
	var marks []Change
	var writer record.Seq // the generation of the write that the search has read last
	for sure = true; seq > consistent; {
		r, err := get(seq)
		if err != nil {
			return f, false, err
		}
		if r == nil {
			sure = false
			break
		}
		earlier := seq - 1
		if r.Kind.ChangesImage() {
			writer = record.Seq(r.Attachment)
			earlier = min(earlier, writer)
		} else if c, _ := ChangeOf(r); c.mark != nil {
			if endsEveryFill(&c) || c.mark.Passive && c.Seq == writer {
				break
			}
			marks = append(marks, c)
			if since := standbySince(c.mark); since != 0 {
				earlier = min(earlier, since)
			}
		}
		seq = earlier
	}
	for _, c := range slices.Backward(marks) {
		f = f.after(&c)
	}
	return f, sure, nil
}

// endedMax bounds the length of Fills.Ended. Older fills can still be found in the records.
const endedMax = 16

// Fills holds a volume's newest fills. It is immutable, and nil if there was none. A client map that a server of
// release 0.4.0 has stored has no Fills.
type Fills struct {
	Open  Fill   `json:"open,omitzero"`
	Ended []Span `json:"ended,omitempty"` // ascending
}

// Now returns the open fill.
func (fs *Fills) Now() Fill {
	if fs == nil {
		return Fill{}
	}
	return fs.Open
}

// Spans returns the fills that have ended, followed by the open fill if only a mark can end it (see AwaitsMark).
func (fs *Fills) Spans() []Span {
	if fs == nil {
		return nil
	}
	if fs.Open.AwaitsMark() {
		return append(slices.Clip(fs.Ended), fs.Open.Span)
	}
	return fs.Ended
}

// Spoil reports whether a snapshot at record seq has inconsistent content, and returns the fill during which it was
// taken.
func (fs *Fills) Spoil(seq record.Seq) (by Span, spoiled bool) {
	for _, s := range fs.Spans() {
		if s.Hides(seq) && s.Kind != FillStandby {
			return s, true
		}
	}
	return Span{}, false
}

// noteFill applies a change to t.Fills.
func (t *ClientMap) noteFill(c *Change) {
	was := t.Fills.Now()
	now := was.after(c)
	// A new snapshot ends a fill that would end with a detach. An init of release 0.4.0 may have lost its detach, and
	// every later snapshot would then count as inconsistent.
	if m := c.mark; m != nil && m.Command != nil && !m.Command.Done && !m.Command.Remove && !now.AwaitsMark() {
		now = Fill{}
	}
	if now == was {
		return
	}
	next := Fills{Open: now}
	if t.Fills != nil {
		next.Ended = t.Fills.Ended
	}
	if !now.IsOpen() {
		was.Ended = c.Seq
		was.EndedAt = c.at
		next.Ended = append(slices.Clip(next.Ended[max(0, len(next.Ended)+1-endedMax):]), was.Span)
	}
	t.Fills = &next
}

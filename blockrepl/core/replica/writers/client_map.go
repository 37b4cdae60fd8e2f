// Package writers tracks which clients may write to a volume. The client map lists the attachments, each of which is
// one client's connections to one server. The map is derived from the log, so all servers have the same map at the same
// record number. An attachment's generation is the number of the record that created it.
package writers

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Bounds of the client map.
const (
	// entriesMax bounds the entries of the client map. Beyond it the oldest detached identities are evicted and their
	// in-flight changes discarded.
	entriesMax = 4096
	// bytesMax bounds the client map's size as JSON, so that the map fits in one journal value. It is enforced like
	// entriesMax, and allows 4096 names of 128 letters.
	bytesMax = 1<<20 - 64
	// entryBytes bounds the encoded size of an entry without its identity, and escapeBytes that of one
	// identity byte.
	entryBytes  = 120
	escapeBytes = 6
	// identityMax bounds an identity's length in bytes; longer ones are cut.
	identityMax = 256
)

// ClientMap holds a volume's attached clients and its size, as of record number AsOf.
type ClientMap struct {
	AsOf record.Seq
	Size int64 // bytes
	// Written is the number of the newest record through AsOf that has changed the image, or 0 if none is known.
	Written  record.Seq `json:",omitempty"`
	Entries  []Entry    // ascending by Identity
	Rollback *Rollback  `json:"Back,omitempty"` // nil: no rollback is in progress
	Standby  *Standby   `json:",omitempty"`     // nil unless a mark (control record) has set a standby state
	Fills    *Fills     `json:",omitempty"`
	Breaks   Breaks     `json:",omitempty"`
	// Passive lists the generations of the entries whose clients have attached passively, and have never written. The
	// slice is immutable.
	Passive []record.Seq `json:",omitempty"`
	// ShareState is the newest version of the state of the volume's share that a master has stored, or nil.
	ShareState *ShareState `json:",omitempty"`
	// Handshakes says when the connections of the newest attachments were opened, oldest first. The slice is immutable.
	Handshakes []AttachedHandshake `json:",omitempty"`
	// Arrivals lists the clients that may write but have not attached, oldest first. The slice is immutable.
	Arrivals []Arrival `json:",omitempty"`
	// Staying lists the generations of the attachments that outlast their connections, or did until they ended. The
	// slice is immutable.
	Staying []record.Seq `json:",omitempty"`
	// Lifted lists the identities whose inherited bars `volume admit` has lifted, as hashes, oldest first. The slice is
	// immutable.
	Lifted []uint64 `json:",omitempty"`
	bytes  int      // size of Entries; 0: not counted yet
}

// Entry is one client identity's newest attachment.
type Entry struct {
	Identity string
	Gen      record.Seq      // the generation: the number of the attach record; 0 if the client was shut out before it wrote
	Server   record.ServerID // the server through which the client writes
	Token    uint64          // the highest fencing token of this identity; endAll raises it too
	Attached bool            // false once the attachment has ended: by a detach, a takeover or endAll
	Standing Standing        `json:"S,omitempty"` // the key is short, so that the entry stays within entryBytes
	// Route is copied from MarkPayload.Route. An encoded client map has no space for it (see entryBytes), so 0 also
	// means unknown.
	Route uint64 `json:"-"`
}

// MarkPayload is the payload of a mark, a control record that attaches or detaches a client, or carries a Command.
type MarkPayload struct {
	Detach   bool   `json:"detach,omitempty"` // ends the record's attachment
	Identity string `json:"identity,omitempty"`
	Token    uint64 `json:"token,omitempty"`
	Takeover bool   `json:"takeover,omitempty"`
	// Tokenless is set if Token was chosen by the server, for a client that has none.
	Tokenless bool `json:"tokenless,omitempty"`
	// Broken goes with Detach, and says that the client did not disconnect cleanly.
	Broken bool `json:"broken,omitempty"`
	// Handshake is the moment at which the attaching connection was opened.
	Handshake Handshake `json:"handshake,omitzero"`
	// Fence, if not 0, makes the attachment conditional: the master rejects it if a competing attachment
	// (ClientMap.Rival) has generation Fence or a later one. A delayed request therefore cannot displace its successor.
	Fence record.Seq `json:"fence,omitempty"`
	// View, if not 0, is the commit number at the client's first read of data; see view.go.
	View record.Seq `json:"view,omitempty"`
	// Route identifies an attach request from a door (proxy), so that the door recognizes its attachment after losing
	// the answer.
	Route uint64 `json:"route,omitempty"`
	// Command is sent with Detach set and no attachment, so that the mark attaches and detaches nobody.
	Command *Command `json:"bookmark,omitempty"`
	// Precondition, if not nil, makes Command conditional.
	Precondition *Precondition `json:"basis,omitempty"`
	// Standby replaces the client map's standby state, atomically with the change in Command. If no snapshot is to
	// change, Command is NoCommand.
	Standby *Standby `json:"standby,omitempty"`
	// Passive is set in an attach mark that ends no fill; see passive.go.
	Passive bool `json:"passive,omitempty"`
	// Stays is set in the attach mark of a client that outlasts its connections; see stay.go.
	Stays bool `json:"stays,omitempty"`
	// Writes is the generation of a passive attachment that is about to write. Like Command, it is sent with Detach set
	// and no attachment.
	Writes record.Seq `json:"writes,omitempty"`
}

// OwnToken returns the token that the client of the attach mark m has brought, or 0.
func (m *MarkPayload) OwnToken() uint64 {
	if m.Tokenless {
		return 0
	}
	return m.Token
}

// Displaces reports whether the attach mark m, sent through the given server, takes the volume away from a different
// client, holder. Clients may share a name, as unnamed ones on one host do. In that case only m.Takeover tells another
// client from a reconnect.
func (m *MarkPayload) Displaces(holder *Entry, through record.ServerID) bool {
	switch {
	case m.Detach:
		return false
	case m.Identity != holder.Identity:
		return true
	case m.Route != 0 && holder.Route != 0:
		return m.Takeover && m.Route != holder.Route
	}
	return m.Takeover && (through != holder.Server || m.Token != holder.Token)
}

// Record encodes the mark as an unsealed record.
func (m MarkPayload) Record() *record.Record { return record.NewState(record.KindMark, encode(m)) }

// ReadMark is the inverse of MarkPayload.Record.
func ReadMark(r *record.Record) (MarkPayload, error) {
	var m MarkPayload
	b, err := r.Payload(nil)
	if err == nil {
		err = json.Unmarshal(b, &m)
	}
	if err != nil {
		return m, fmt.Errorf("mark record %d: %w", r.Seq, err)
	}
	if len(m.Identity) > identityMax {
		m.Identity = strings.ToValidUTF8(m.Identity[:identityMax], "") // invalid UTF-8 would not survive a JSON round trip
	}
	return m, nil
}

// Identity truncates a client's name to its stored length.
func Identity(name string) string { return name[:min(len(name), identityMax)] }

// Change is the effect of a numbered record on the client map.
type Change struct {
	Seq        record.Seq
	at         int64 // the record's time, in ns since 1970
	size       int64 // the volume's new size if the record is a resize, else 0
	origin     record.ServerID
	attachment uint64
	mark       *MarkPayload // nil if the payload does not parse; all servers must then ignore the mark alike
}

// ChangeOf returns a record's Change, or false if the record changes the image. Every other record has a Change, so the
// client map finds the writes in the gaps between its changes, at no cost to a write.
func ChangeOf(r *record.Record) (Change, bool) {
	c := Change{Seq: r.Seq, at: r.Time, origin: r.Origin, attachment: r.Attachment}
	switch r.Kind {
	case record.KindResize:
		c.size = r.Length
	case record.KindMark:
		if m, err := ReadMark(r); err == nil {
			c.mark = &m
		}
	}
	return c, !r.Kind.ChangesImage()
}

// Clone returns an independent copy of the client map.
func (t *ClientMap) Clone() ClientMap {
	c := *t
	c.Entries = slices.Clone(t.Entries)
	return c
}

func (t *ClientMap) find(identity string) (int, bool) {
	return slices.BinarySearchFunc(t.Entries, identity, func(e Entry, id string) int { return cmp.Compare(e.Identity, id) })
}

// Token returns the highest token that an identity has attached with, or 0.
func (t *ClientMap) Token(identity string) uint64 {
	if i, ok := t.find(identity); ok {
		return t.Entries[i].Token
	}
	return 0
}

// Rival returns the newest attachment, ended or not, that competes with the client identity. On a shared volume only
// that identity's own attachment competes; otherwise any client's does. Rival returns the zero Entry if there is none.
func (t *ClientMap) Rival(identity string, shared bool) (newest Entry) {
	for _, e := range t.Entries {
		if e.Gen > newest.Gen && (!shared || e.Identity == identity) {
			newest = e
		}
	}
	return newest
}

// Live reports whether the attachment with generation gen is still attached.
func (t *ClientMap) Live(gen uint64) bool {
	for i := range t.Entries {
		if t.Entries[i].Attached && uint64(t.Entries[i].Gen) == gen {
			return true
		}
	}
	return false
}

// Holder returns the attached entry of an unshared volume, or nil.
func (t *ClientMap) Holder() *Entry {
	for i := range t.Entries {
		if t.Entries[i].Attached {
			return &t.Entries[i]
		}
	}
	return nil
}

// Apply applies a change, unless it is at or below AsOf.
func (t *ClientMap) Apply(c *Change, shared bool) {
	if c.Seq <= t.AsOf {
		return
	}
	t.passWrites(c.Seq - 1)
	t.AsOf = c.Seq
	t.notePassive(c)
	defer t.noteFill(c) // noteFill runs last, because the start of a rollback must see the fill that was open before it.
	m := c.mark
	switch {
	case m == nil:
		t.Size = cmp.Or(c.size, t.Size)
		return
	case m.Detach:
		if m.Command != nil && c.attachment == 0 {
			t.command(m.Command, c.at)
			if m.Command.Bars != nil {
				t.applyBars(m.Command.Bars)
				t.noteArrivals(m.Command.Bars)
			}
			if m.Standby != nil {
				t.setStandby(*m.Standby, c.Seq, c.at)
			}
		}
		for i := range t.Entries {
			if uint64(t.Entries[i].Gen) == c.attachment {
				t.Entries[i].detach(m)
			}
		}
		return
	}
	t.endArrivals(m.Takeover, func(a Arrival) bool { return !a.outlasts(m, shared) })
	for i := range t.Entries {
		if e := &t.Entries[i]; !shared || e.Identity == m.Identity {
			e.displace(m)
		}
	}
	t.noteHandshake(c.Seq, m.Handshake)
	t.put(Entry{Identity: m.Identity, Gen: c.Seq, Server: c.origin, Token: m.Token, Attached: true, Standing: t.standingAfter(m), Route: m.Route})
	t.noteStaying(c.Seq, m)
}

// put adds or replaces the entry of an identity. It never lowers the identity's token.
func (t *ClientMap) put(e Entry) {
	i, found := t.find(e.Identity)
	if found {
		e.Token = max(e.Token, t.Entries[i].Token)
		t.Entries[i] = e
		return
	}
	t.bytes = t.size() - entryBytes + e.size()
	t.Entries = slices.Insert(t.Entries, i, e)
	for !t.Fits() {
		t.forgetOldest()
	}
	t.trimArrivals()
}

// command records the start or end of a rollback, a break, or a version of a share's state.
func (t *ClientMap) command(b *Command, at int64) {
	switch {
	case b.Break != "":
		t.Breaks = t.Breaks.with(t.AsOf)
	case b.ShareState != nil:
		t.noteShareState(b.ShareState)
	case b.RollbackTo != 0:
		t.endAll(uint64(max(0, at)))
		t.Rollback = &Rollback{Name: b.Name, To: b.RollbackTo, Mixed: t.Rollback != nil || t.Standby.Moves() || t.Fills.Now().Marked, AcceptLoss: b.AcceptLoss}
	case t.Rollback != nil && t.Rollback.Name == b.Name && (b.Done || b.Remove):
		t.Rollback = nil
	}
}

// endAll ends all attachments for good, so that a disconnected client cannot resume with a cache of the old content. It
// raises each token, so that a client that reconnects with its last token is rejected. A token that looks like a
// nanosecond timestamp is raised to the time at; any other is only incremented.
func (t *ClientMap) endAll(at uint64) {
	t.endArrivals(false, func(Arrival) bool { return true })
	for i := range t.Entries {
		e := &t.Entries[i]
		e.Attached = false
		if e.Token == 0 {
			continue
		}
		e.Token++
		if e.Token > at/2 {
			e.Token = max(e.Token, at)
		}
	}
}

// Fits reports whether the client map is within entriesMax and bytesMax.
func (t *ClientMap) Fits() bool { return len(t.Entries) <= entriesMax && t.size() <= bytesMax }

// size returns an upper bound of the client map's size as JSON. It does not use the encoder, because all servers must
// evict the same identities whichever Go version built them.
func (t *ClientMap) size() int {
	if t.bytes == 0 {
		for i := range t.Entries {
			t.bytes += t.Entries[i].size()
		}
	}
	return entryBytes + t.bytes
}

func (e *Entry) size() int {
	n := entryBytes
	for _, c := range []byte(e.Identity) {
		if c < ' ' || c > '~' || c == '"' || c == '\\' || c == '<' || c == '>' || c == '&' {
			n += escapeBytes
		} else {
			n++
		}
	}
	return n
}

// forgetOldest evicts the detached identity with the lowest generation. If all identities are attached, it evicts the
// oldest attached one.
func (t *ClientMap) forgetOldest() {
	oldest := 0
	for i, e := range t.Entries {
		o := t.Entries[oldest]
		if e.Attached != o.Attached {
			if o.Attached {
				oldest = i
			}
		} else if e.Gen < o.Gen {
			oldest = i
		}
	}
	t.bytes = t.size() - entryBytes - t.Entries[oldest].size()
	t.Entries = slices.Delete(t.Entries, oldest, oldest+1)
}

// Encode serializes the client map for another server.
func (t *ClientMap) Encode() []byte { return encode(t) }

// Decode is the inverse of Encode.
func Decode(b []byte) (ClientMap, error) {
	var t ClientMap
	if err := json.Unmarshal(b, &t); err != nil {
		return t, fmt.Errorf("attachment table: %w", err)
	}
	if !t.Fits() || t.Size < 0 {
		return t, fmt.Errorf("the list of attached clients is out of bounds: attachment table of %d entries in %d bytes, size %d", len(t.Entries), t.size(), t.Size)
	}
	slices.SortFunc(t.Entries, func(a, b Entry) int { return cmp.Compare(a.Identity, b.Identity) })
	return t, nil
}

func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("blockrepl: bug: encode %T: %v", v, err))
	}
	return b
}

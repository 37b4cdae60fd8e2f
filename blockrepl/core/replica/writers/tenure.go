package writers

import "github.com/blockrepl/blockrepl/journal/record"

// A client that reconnects resends its unanswered writes. That is right only if no other client has attached since
// it began, even one that has left again. The table tells without any field of its own, because it keeps each
// identity's newest generation and highest token. So servers of all versions derive the same table.

// tagMask selects the bits that all tokens of one tenure have in common. Package client makes such tokens.
const tagMask = 1<<24 - 1

// Tenure is what a connection states about its client's use of the volume so far.
type Tenure struct {
	Identity string
	Token    uint64 // 0: none
	// Since is the lowest generation that did not exist when the client began. 0: the client does not say.
	Since record.Seq
}

// owns reports whether an entry is an attachment of this tenure, and not of a namesake.
func (c Tenure) owns(e Entry) bool {
	return e.Identity == c.Identity && e.Token&tagMask == c.Token&tagMask
}

// Guarded reports whether the table can tell that the client has lost the volume. Without Since it can only if the
// client repeats a token with which it has attached before.
func (t *ClientMap) Guarded(c Tenure) bool {
	return c.Since != 0 || c.Token != 0 && c.Token == t.Token(c.Identity)
}

// TakenFrom returns the attachment to which a client has lost the volume. The loss is permanent, since the client
// can never become the newest attachment again.
func (t *ClientMap) TakenFrom(c Tenure, shared bool) (by Entry, lost bool) {
	by = t.Rival(c.Identity, shared)
	// Once the client has attached, any other newest attachment came later. That holds even if Since is too high,
	// because the client never learned it or records were discarded.
	later := by.Gen >= max(c.Since, 1) || t.HasAttached(c)
	return by, t.Guarded(c) && later && !c.owns(by)
}

// Start returns the Since of a client that begins now.
func (t *ClientMap) Start(c Tenure, shared bool) record.Seq {
	newest := t.Rival(c.Identity, shared)
	if newest.Gen != 0 && c.owns(newest) {
		return newest.Gen // TakenFrom must notice if a rollback changes this entry's token
	}
	return newest.Gen + 1
}

// HasAttached reports whether the newest attachment of the client's name is the client's own.
func (t *ClientMap) HasAttached(c Tenure) bool {
	e := t.entry(c.Identity)
	return e != nil && c.owns(*e)
}

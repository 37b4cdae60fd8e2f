package writers

import (
	"math"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A client that reconnects resends its unanswered writes. That is safe only if no other client has attached since the
// client began, not even one that has left again. The client map shows this without an extra field, because it keeps
// each identity's newest generation and highest token. So servers of all versions derive the same client map.

// tagMask selects the bits that all tokens of one tenure have in common. Package client makes such tokens.
const tagMask = 1<<24 - 1

// Tenure identifies one client's use of the volume over all its connections, as the client states it when it connects.
type Tenure struct {
	Identity string
	Token    uint64 // the client's fencing token; 0: none
	// Since is the lowest generation that did not exist when the client began. 0: the client does not say.
	Since record.Seq
}

// owns reports whether e is an attachment of this client, and not of another client with the same name.
func (c Tenure) owns(e Entry) bool {
	return e.Identity == c.Identity && e.Token&tagMask == c.Token&tagMask
}

// Guarded reports whether the client map can detect that the client has lost the volume to another client. That needs
// c.Since, or a token with which the client has attached before.
func (t *ClientMap) Guarded(c Tenure) bool {
	return c.Since != 0 || c.Token != 0 && c.Token == t.Token(c.Identity)
}

// TakenFrom returns the attachment to which a client has lost the volume. The loss is permanent, since the client
// can never become the newest attachment again.
func (t *ClientMap) TakenFrom(c Tenure, shared bool) (by Entry, lost bool) {
	by = t.Rival(c.Identity, shared)
	// Once the client has attached, a newest attachment that is not its own must have come later. That holds even if
	// Since is too high, which happens if the client never learned the right value or records were discarded.
	later := by.Gen >= max(c.Since, 1) || t.HasAttached(c)
	return by, t.Guarded(c) && later && !c.owns(by)
}

// Start returns the value of Tenure.Since for a client that begins to use the volume now.
func (t *ClientMap) Start(c Tenure, shared bool) record.Seq {
	newest := t.Rival(c.Identity, shared)
	if newest.Gen != 0 && c.owns(newest) {
		return newest.Gen // TakenFrom must notice if a rollback changes this entry's token
	}
	return newest.Gen + 1
}

// HasAttached reports whether the newest attachment under the client's name belongs to this client, and not to another
// client with the same name.
func (t *ClientMap) HasAttached(c Tenure) bool {
	e := t.entry(c.Identity)
	return e != nil && c.owns(*e)
}

// StandInToken returns the token for the attach mark of a client that has none, or 0 if its name has never had one. Without it,
// an earlier client of that name would take the attachment for its own, and write again.
func (t *ClientMap) StandInToken(identity string) uint64 {
	for token := t.Token(identity); token != 0 && token != math.MaxUint64; token++ {
		if _, isTaken := t.ArrivalOf(identity, token+1); !isTaken {
			return token + 1
		}
	}
	return 0
}

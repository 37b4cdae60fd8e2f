package directory

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// ClaimKept is how long a granted claim (a command's lock on a name) lasts. It outlasts the longest creation of a
	// volume.
	ClaimKept = 45 * time.Second
	// claimsMax bounds the claims that a server holds. Beyond it, new ones are refused.
	claimsMax = 4096
)

// Claim is a command's request to lock a name for a volume. A claim also keeps the retirement of a server from running
// concurrently with a command that makes the same server a member of a volume.
type Claim struct {
	Name    string          `json:"name"`
	Volume  record.VolumeID `json:"volume"`
	Restore bool            `json:"restore,omitempty"` // the volume had the name before
	// Members lists the servers that must not be retired while the claim lasts.
	Members []record.ServerID `json:"members,omitempty"`
	// Retire is a server that is being retired. It must not become a member of a volume while the claim lasts.
	Retire record.ServerID `json:"retire,omitzero"`
	local  bool            // only the server that makes the claim knows of it
}

// Retirement returns the claim of a command that retires a server. token tells it from another such command.
func Retirement(id record.ServerID, token record.VolumeID) Claim {
	return Claim{Name: "retire " + id.String(), Volume: token, Retire: id} // no volume has that name
}

// RestoreStart returns the claim of a command that chooses the slot of a new restore job. token tells it from another
// such command.
func RestoreStart(token record.VolumeID) Claim {
	return Claim{Name: "start a restore job", Volume: token} // no volume has that name
}

// Admission returns the claim of a master that makes a server a member.
func Admission(volume record.VolumeID, id record.ServerID) Claim {
	return Claim{Name: fmt.Sprintf("admit %s to %s", id, volume), Volume: volume, Members: []record.ServerID{id}, local: true}
}

// Claimant identifies the server that makes a claim, and its link session. The claims end when that session ends.
type Claimant struct {
	Server  record.ServerID
	Session uint64
}

// TakenError is the refusal of a claim: a volume or another command has the name, or the claim conflicts with the
// retirement of a server.
type TakenError struct {
	Name   string          `json:"name"`
	Holder *Volume         `json:"holder,omitempty"` // nil if a command has claimed the name
	By     record.ServerID `json:"by,omitzero"`      // the server that runs that command
	// Unlisted is set if server By has a volume of that name which the directory does not list.
	Unlisted bool `json:"unlisted,omitempty"`
	// Leaving is a server that is retired or, if By is set, is being retired.
	Leaving record.ServerID `json:"leaving,omitzero"`
	// Joining is a server that server By is making a member of a volume. Local is set if only By knows of that change.
	Joining record.ServerID `json:"joining,omitzero"`
	Local   bool            `json:"local,omitempty"`
}

// IsVeto reports whether the refusal stands even if a majority agrees, since only one server can know its cause.
func (e *TakenError) IsVeto() bool { return e.Unlisted || e.Local }

func (e *TakenError) Error() string {
	switch {
	case !e.Leaving.IsZero() && e.By.IsZero():
		return fmt.Sprintf("server %s is retired; choose another server", e.Leaving)
	case !e.Leaving.IsZero():
		return fmt.Sprintf("a command at server %s is retiring server %s; try again when it has ended", e.By, e.Leaving)
	case !e.Joining.IsZero():
		return fmt.Sprintf("server %s is making server %s a member of a volume; see `%v`, then try again", e.By, e.Joining, finding.Run("status"))
	case e.Holder == nil:
		return fmt.Sprintf("another command at server %s is taking the name %s; see `%v`, then try again", e.By, e.Name, finding.Run("volume list"))
	}
	return fmt.Sprintf("the volume with uuid %s has the name %s", e.Holder.ID, e.Name)
}

// Grants holds the claims that one server has granted. They are kept only in memory, because claims only keep
// concurrent commands apart, and Check decides again when a volume's entry is stored. The zero value has no claims.
type Grants struct {
	// Alive reports whether a claimant's session still lasts.
	Alive  func(Claimant) bool
	byName map[string]grant
}

type grant struct {
	Claim
	by    Claimant
	until time.Duration
}

func (g *Grants) inForce(o grant, now time.Duration) bool { return now < o.until && g.Alive(o.by) }

// Check returns why the volume in claim c may not have the claimed name, or nil (rule N2). It refuses even if the
// directory already lists this volume under the name too, because that entry may have been merged without a check.
func (g *Grants) Check(t *Metadata, c Claim, now time.Duration) *TakenError {
	for _, v := range t.Holders(c.Name) {
		if v.ID != c.Volume {
			return &TakenError{Name: c.Name, Holder: &v}
		}
	}
	if o, ok := g.byName[c.Name]; ok && o.Volume != c.Volume && g.inForce(o, now) {
		return &TakenError{Name: c.Name, By: o.by.Server, Leaving: o.Retire}
	}
	return g.checkServers(t, c, now)
}

// checkServers refuses a claim that adds a member which is retired or being retired. It also refuses a claim that
// retires a server which is becoming a member of a volume.
func (g *Grants) checkServers(t *Metadata, c Claim, now time.Duration) (taken *TakenError) {
	for _, id := range c.Members {
		if s, _ := t.Server(id); s.State == Retired {
			return &TakenError{Name: c.Name, Leaving: id}
		}
	}
	for _, o := range g.byName {
		switch {
		case !g.inForce(o, now):
		case slices.Contains(c.Members, o.Retire):
			return &TakenError{Name: c.Name, By: o.by.Server, Leaving: o.Retire}
		case slices.Contains(o.Members, c.Retire) && (taken == nil || o.local):
			taken = &TakenError{Name: c.Name, By: o.by.Server, Joining: c.Retire, Local: o.local}
		}
	}
	return taken
}

// Grant is like Check, and on success holds the name for ClaimKept.
func (g *Grants) Grant(t *Metadata, c Claim, by Claimant, now time.Duration) *TakenError {
	if err := g.Check(t, c, now); err != nil {
		return err
	}
	maps.DeleteFunc(g.byName, func(_ string, o grant) bool { return !g.inForce(o, now) })
	if len(g.byName) >= claimsMax {
		return &TakenError{Name: c.Name, By: by.Server}
	}
	if g.byName == nil {
		g.byName = map[string]grant{}
	}
	g.byName[c.Name] = grant{c, by, now + ClaimKept}
	return nil
}

// Release ends a claim.
func (g *Grants) Release(c Claim) {
	if g.byName[c.Name].Volume == c.Volume {
		delete(g.byName, c.Name)
	}
}

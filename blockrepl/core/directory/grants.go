package directory

import (
	"fmt"
	"maps"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// ClaimKept bounds a claim. It outlasts the longest creation of a volume.
	ClaimKept = 45 * time.Second
	// claimsMax bounds the claims that a server holds. Beyond it, new ones are refused.
	claimsMax = 4096
)

// Claim asks for a name for a volume.
type Claim struct {
	Name    string          `json:"name"`
	Volume  record.VolumeID `json:"volume"`
	Restore bool            `json:"restore,omitempty"` // the volume had the name before
}

// Claimant is a server that runs a command, on one link session. The claims of a session end with it.
type Claimant struct {
	Server  record.ServerID
	Session uint64
}

// TakenError means that a volume or another command has a name.
type TakenError struct {
	Name   string          `json:"name"`
	Holder *Volume         `json:"holder,omitempty"` // nil if a command has claimed the name
	By     record.ServerID `json:"by,omitzero"`      // the server that runs that command
	// Unlisted is set if server By has a volume of that name which the directory does not list.
	Unlisted bool `json:"unlisted,omitempty"`
}

func (e *TakenError) Error() string {
	if e.Holder == nil {
		return fmt.Sprintf("another command at server %s is taking the name %s; see `blockrepl volume list`, then try again", e.By, e.Name)
	}
	return fmt.Sprintf("the volume with uuid %s has the name %s", e.Holder.ID, e.Name)
}

// Grants holds the claims that one server has granted. It is volatile: claims only keep concurrent commands
// apart, and Check decides when a volume's entry is stored. The zero value has none.
type Grants struct {
	// Alive reports whether a claimant's session still lasts.
	Alive  func(Claimant) bool
	byName map[string]grant
}

type grant struct {
	volume record.VolumeID
	by     Claimant
	until  time.Duration
}

func (g *Grants) holds(o grant, now time.Duration) bool { return now < o.until && g.Alive(o.by) }

// Check returns why a volume may not have a name, or nil (rule N2). An entry of its own is no reason to agree: the
// table may have merged it.
func (g *Grants) Check(t *Table, c Claim, now time.Duration) *TakenError {
	for _, v := range t.Holders(c.Name) {
		if v.ID != c.Volume {
			return &TakenError{Name: c.Name, Holder: &v}
		}
	}
	if o, ok := g.byName[c.Name]; ok && o.volume != c.Volume && g.holds(o, now) {
		return &TakenError{Name: c.Name, By: o.by.Server}
	}
	return nil
}

// Grant is like Check, and on success holds the name for ClaimKept.
func (g *Grants) Grant(t *Table, c Claim, by Claimant, now time.Duration) *TakenError {
	if err := g.Check(t, c, now); err != nil {
		return err
	}
	maps.DeleteFunc(g.byName, func(_ string, o grant) bool { return !g.holds(o, now) })
	if len(g.byName) >= claimsMax {
		return &TakenError{Name: c.Name, By: by.Server}
	}
	if g.byName == nil {
		g.byName = map[string]grant{}
	}
	g.byName[c.Name] = grant{c.Volume, by, now + ClaimKept}
	return nil
}

// Release ends a claim.
func (g *Grants) Release(c Claim) {
	if g.byName[c.Name].volume == c.Volume {
		delete(g.byName, c.Name)
	}
}

package access

import (
	"errors"
	"fmt"
	"strings"
)

// Volume is what a request is about. The zero Volume stands for the cluster as a whole.
type Volume struct {
	Name    string // the name or the uuid, as the request gives it
	Project string // the name of the project that the volume belongs to; "" if it belongs to none
	New     bool   // the request gives this name to a volume, as a creation, a clone or a rename does
	// Published is set if the request reads only a snapshot that an admin has published to the sender.
	Published bool
}

// ErrHidden means that an identity may not know of a volume. The caller must answer as it does for a volume that does
// not exist, and must not pass this error on.
var ErrHidden = errors.New("the volume is outside the sender's projects")

// RefusedError names the right that a request lacks. It names only projects of the identity itself.
type RefusedError struct {
	Identity Identity
	Action   Action
	Volume   Volume // its Project is "" unless it is one of the identity's
}

func (e *RefusedError) Error() string {
	lacks := fmt.Sprintf("%s lacks the right %q", e.Identity, e.Action)
	switch {
	case !e.Identity.Limited():
		return lacks
	case e.Volume.Project != "":
		return lacks + " in project " + e.Volume.Project
	case !e.Identity.Has(e.Action):
		return lacks + " in " + e.projects()
	case e.Volume.New:
		return fmt.Sprintf("%s for the name %q, because that name is outside %s", lacks, e.Volume.Name, e.projects())
	}
	return lacks + " for the whole cluster, and has it only in " + e.projects()
}

func (e *RefusedError) projects() string {
	switch names := e.Identity.Projects; len(names) {
	case 0:
		return "its projects, of which it has none"
	case 1:
		return "project " + names[0]
	default:
		return "the projects " + strings.Join(names, ", ")
	}
}

// Decide returns nil if id may do action to v, and otherwise ErrHidden or a *RefusedError.
//
// A volume outside the projects of id is hidden whatever the action, because a refusal would show that it exists. A
// new name outside them is refused, in the same words whether or not a volume or another project has that name.
func Decide(id Identity, action Action, v Volume) error {
	reaches := id.reaches(v.Project)
	switch {
	case action == Enter, (reaches || v.Published && action == Clone) && id.Has(action):
		return nil
	case !reaches && v != Volume{} && !v.New && !v.Published:
		return ErrHidden
	case !reaches:
		v.Project = ""
	}
	return &RefusedError{id, action, v}
}

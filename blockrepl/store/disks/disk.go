package disks

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// ErrUnknown means that the server has no disk of that name.
var ErrUnknown = errors.New("no such disk")

// State says whether a disk can be used.
type State string

// The states of a disk.
const (
	OK      State = "ok"
	Missing State = "missing" // its directory or pool is absent, or is an empty mount point
	Wrong   State = "wrong"   // its directory holds another disk
	Failed  State = "failed"  // a probe returned an error
	Hung    State = "hung"    // a probe does not return
	Busy    State = "busy"    // it works, but its store is closed while the journal moves
)

// Condition is a disk's state. Unless that is OK, Why is its cause and Next the operator's next step.
type Condition struct {
	State State
	Why   string
	Next  client.Advice
}

// Disk is the state of one disk at one moment.
type Disk struct {
	Config
	ID string // from its label; "" for Data, and until the disk has been seen
	Condition
	Space // as last measured
	// Closed is the reason why the disk takes no new copies although it works, or "".
	Closed   string
	Draining bool
}

// Err returns nil if the disk can be used.
func (d *Disk) Err() error {
	if d.State == OK {
		return nil
	}
	return &Error{d.Name, d.Condition}
}

// Error means that a disk cannot be used.
type Error struct {
	Disk string
	Condition
}

func (e *Error) Error() string {
	is := map[State]string{Missing: "is missing", Wrong: "is not in its place", Failed: "has failed", Hung: "hangs", Busy: "is busy"}[e.State]
	return fmt.Sprintf("disk %s %s: %s", e.Disk, is, e.Why)
}

// Unfit returns the reason why the disk takes no new copies, or "". It does not consider draining or free space.
func (d *Disk) Unfit() string {
	return cmp.Or(map[State]string{Missing: "missing disk", Wrong: "wrong disk", Failed: "failed disk", Hung: "hung disk", Busy: "busy disk"}[d.State], d.Closed)
}

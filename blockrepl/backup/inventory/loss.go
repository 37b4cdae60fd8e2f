package inventory

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
)

// lossNamesMax bounds the snapshots that a refusal names.
const lossNamesMax = 5

// SnapshotLoss returns the refusal to delete backups that include named snapshots, or nil if they include none.
func (e *Entry) SnapshotLoss() error {
	var names []string
	for _, s := range e.Snapshots {
		names = append(names, s.Name)
	}
	if len(names) == 0 {
		return nil
	}
	return fault.Loss(fmt.Sprintf("the archived snapshots of %s (%s)", e.Name, units.Some(names, lossNamesMax)))
}

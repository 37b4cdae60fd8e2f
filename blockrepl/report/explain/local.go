package explain

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// This file has the words for a server's own state that the status and the report of a promotion share.

// Messages for a full journal, which the state machine learns of only at the next disk check.
const (
	JournalFull = "{at}no space for the journal; new writes wait in memory"
	MakeSpace   = "{on}free some space on the file system of %s"
)

// RoleName names the part that a server plays in a volume now.
func RoleName(r wire.Role) string {
	switch r {
	case wire.RoleMaster:
		return "master"
	case wire.RoleCandidate:
		return "candidate"
	case wire.RoleFailed:
		return "failed"
	}
	return "slave"
}

package lifecycle

import (
	"strings"
	"testing"
)

// Bug: if the name was taken here after the claim, restoreHere and Restore each added the advice.
func TestRenameIsAdvisedOnce(t *testing.T) {
	err := adviseRename(unfinished("restore", adviseRename(ErrExists, "db")), "db")
	if strings.Count(err.Error(), "; to have both, first type `blockrepl volume rename db NAME`") != 1 {
		t.Error(err)
	}
}

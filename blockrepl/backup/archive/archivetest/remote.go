package archivetest

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
)

// NewRemoteStore returns an empty store in a temporary directory, so that a restore can open it by its URL. Its faults
// affect all servers alike.
func NewRemoteStore(t *testing.T) *storetest.Failing {
	t.Helper()
	return &storetest.Failing{Store: storetest.Open(t, "file://"+t.TempDir())}
}

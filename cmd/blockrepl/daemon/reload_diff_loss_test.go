package daemon

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

func TestPreviewOfAReloadSaysThatBackupsWillGo(t *testing.T) {
	keeping := func(days time.Duration, bases int) *config.Config {
		c := config.Default()
		c.Archive.URL, c.Archive.Keep, c.Archive.KeepBases = "file:///backups", units.Retention(days*24*time.Hour), bases
		return c
	}
	for name, c := range map[string]struct {
		was, next *config.Config
		deletes   bool
	}{
		"unchanged":   {keeping(7, 2), keeping(7, 2), false},
		"longer":      {keeping(7, 2), keeping(8, 2), false},
		"for ever":    {keeping(7, 2), keeping(0, 1), false},
		"shorter":     {keeping(7, 2), keeping(6, 2), true},
		"fewer bases": {keeping(7, 2), keeping(7, 1), true},
		"first limit": {keeping(0, 2), keeping(30, 2), true},
	} {
		left := findUnapplied(t.Context(), c.was, c.next, nil)
		if got := strings.Join(left.lines(), "\n"); strings.Contains(got, "deletes the backups") != c.deletes {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

package commands

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

func TestServerIDCannotLookLikeAnOption(t *testing.T) {
	dir := t.TempDir()
	nobody := "--admin unix:" + filepath.Join(dir, "none") + " "
	if code, _, errs := runHere(t, strings.Fields("server invite "+nobody+"-- -x 127.0.0.1")...); code != term.ExitUsage || !strings.Contains(errs, "take it for an option") {
		t.Errorf("server -x: exit %d, %s", code, errs)
	}
}

package populate

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestInitRefusesAFileThatIsCutShort(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "disk.raw"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteString("XFSB\x00\x00\x10\x00\x00\x00\x00\x00\x00\x00\x02\x00"); err != nil { // 2 MiB
		t.Fatal(err)
	}
	if err := checkRaw(f); err == nil || !strings.Contains(err.Error(), "cut short") {
		t.Errorf("got %v, want a refusal", err)
	}
}

package datadir

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestMoveKeepsTheHoleAtTheStartOfAPackedFile(t *testing.T) {
	t.Chdir(t.TempDir())
	startWithJournal(t, OSFiles{}, "a", "")
	want := map[string][]byte{
		"payload.packed.000001": append(make([]byte, 4<<20+4096), "the records that are left"...),
		"payload.000002":        make([]byte, 2*holeStep),
	}
	err := os.Mkdir("nvme", 0o755)
	for name, content := range want {
		err = errors.Join(err, os.WriteFile(filepath.Join(RecordsDir("a", ""), name), content, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	planned, planErr := (&Move{Files: OSFiles{}, Data: "a", To: "nvme", DryRun: true}).Run()
	copied, err := (&Move{Files: OSFiles{}, Data: "a", To: "nvme", ID: drawID()}).Run()
	if err = errors.Join(planErr, err); err != nil || copied != planned {
		t.Fatalf("%d bytes were planned, and %d copied: %v", planned, copied, err)
	}
	for name, content := range want {
		path := filepath.Join(RecordsDir("a", "nvme"), name)
		got, err := os.ReadFile(path)
		if err != nil || !bytes.Equal(got, content) {
			t.Errorf("%s differs: %v", name, err)
		}
		var info syscall.Stat_t
		if err := syscall.Stat(path, &info); err != nil || info.Blocks*512 > 1<<20 {
			t.Errorf("%s takes %d bytes: %v", name, info.Blocks*512, err)
		}
	}
}

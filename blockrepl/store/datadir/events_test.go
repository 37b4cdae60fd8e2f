package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestEventFileFormatIsStable(t *testing.T) {
	_, lines, err := OpenEventFile("testdata", OSFiles{})
	if got := string(bytes.Join(lines, []byte("|"))); err != nil || got != `{"text":"one"}|{"text":"two"}|{"text":"four"}` {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestEventFilesAreBoundedAndHoldTheNewest(t *testing.T) {
	dir := t.TempDir()
	f, _, err := OpenEventFile(dir, OSFiles{})
	if err != nil {
		t.Fatal(err)
	}
	const n = 30_000
	text := bytes.Repeat([]byte("x"), 100)
	for i := 0; i < n; i += 100 {
		var lines [][]byte
		for j := range 100 {
			lines = append(lines, fmt.Appendf(nil, "%d %s", i+j, text))
		}
		if err := f.Append(lines); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"events", "events.old"} {
		if st, err := os.Stat(filepath.Join(dir, name)); err != nil || st.Size() > smallFileMax {
			t.Errorf("%s: %v, %v", name, st, err)
		}
	}
	_, lines, err := OpenEventFile(dir, OSFiles{})
	if err != nil || len(lines) < 8000 || len(lines) > 20_000 {
		t.Fatalf("%d lines, %v", len(lines), err)
	}
	for i, line := range lines {
		if want := fmt.Appendf(nil, "%d %s", n-len(lines)+i, text); !bytes.Equal(line, want) {
			t.Fatalf("line %d is %.20s, want %.20s", i, line, want)
		}
	}
}

func TestWrittenEventsOutliveAPowerCut(t *testing.T) {
	mem := vfs.NewCrashableMem()
	files := memFiles{mem}
	if err := files.MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	f, _, err := OpenEventFile("/data", files)
	if err == nil {
		err = f.Append([][]byte{[]byte("one"), []byte("two\nlines"), nil, []byte("three")})
	}
	if err != nil {
		t.Fatal(err)
	}
	_, lines, err := OpenEventFile("/data", afterCut(mem))
	if got := string(bytes.Join(lines, []byte("|"))); err != nil || got != "one|three" {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestDeletedEventFileIsMadeAnew(t *testing.T) {
	dir := t.TempDir()
	f, _, err := OpenEventFile(dir, OSFiles{})
	if err := errors.Join(err, f.Append([][]byte{[]byte("one")}), os.Remove(filepath.Join(dir, "events"))); err != nil {
		t.Fatal(err)
	}
	if err := f.Append([][]byte{[]byte("two")}); err == nil {
		t.Error("a line was written to a deleted file")
	}
	again := f.Append([][]byte{[]byte("two")})
	_, lines, err := OpenEventFile(dir, OSFiles{})
	if got := string(bytes.Join(lines, []byte("|"))); errors.Join(again, err) != nil || got != "two" {
		t.Errorf("got %s, %v, %v", got, again, err)
	}
}

package configfs

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestErrorsNameTheAttributeButNoSecret(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	err := WriteSecret(path, "open sesame")
	if !errors.Is(err, os.ErrNotExist) || !strings.Contains(err.Error(), path) || strings.Contains(err.Error(), "sesame") {
		t.Errorf("got %v, want an error with the path and without the secret", err)
	}
	err = Write(path, "4096")
	if err == nil || !strings.Contains(err.Error(), path+` to "4096"`) {
		t.Errorf("got %v, want an error with the path and the value", err)
	}
}

func TestOnlyTheOwnerCanReadASecret(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	if err := errors.Join(os.WriteFile(path, nil, 0o644), WriteSecret(path, "open sesame")); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, %v, want the mode 0600", info, err)
	}
}

func TestStepsCanBeRepeated(t *testing.T) {
	dir := t.TempDir()
	object, link := filepath.Join(dir, "object"), filepath.Join(dir, "link")
	for range 2 {
		if err := errors.Join(Make(object), Link(object, link), os.WriteFile(filepath.Join(dir, "attribute"), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := Link(dir, link); err == nil {
		t.Error("a link to another object was taken for the wanted one")
	}
	if got, err := List(dir); err != nil || !slices.Equal(got, []string{"link", "object"}) {
		t.Errorf("got %q, %v, want the link and the object", got, err)
	}
	for range 2 {
		if err := Remove(link, object); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range []string{dir, object} {
		if got, err := List(path); err != nil || got != nil {
			t.Errorf("%s: got %q, %v, want nothing", path, got, err)
		}
	}
}

func TestMissingModuleIsNamedAndTriedAgainLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		outcome := errors.New("not found")
		m := modules{sysDir: t.TempDir(), modprobe: func(string) error {
			calls++
			return outcome
		}}
		for range 3 {
			if err := m.load("nvmet-tcp"); err == nil || !strings.Contains(err.Error(), "module nvmet-tcp is missing") {
				t.Fatalf("got %v, want the module's name", err)
			}
		}
		outcome = nil
		time.Sleep(modprobeInterval)
		if err := m.load("nvmet-tcp"); err != nil || calls != 2 {
			t.Errorf("got %v after %d calls of modprobe, want success after 2", err, calls)
		}
	})
}

// A takeover checks its modules too, and must not wait for the module of a new share.
func TestSlowModuleDelaysNoOther(t *testing.T) {
	m := modules{sysDir: t.TempDir()}
	m.modprobe = func(name string) error {
		if name == "xfs" {
			return m.load("configfs")
		}
		return nil
	}
	if err := m.load("xfs"); err != nil {
		t.Error(err)
	}
}

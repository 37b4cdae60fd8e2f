package lvm

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestErrorQuotesLVMWhereverItPrints(t *testing.T) {
	const log = `{"report": [], "log": [
		{"log_seq_num":"1", "log_type":"error", "log_message":"Volume group \"vg0\" not found", "log_ret_code":"0"},
		{"log_seq_num":"2", "log_type":"status", "log_message":"failure", "log_ret_code":"5"}`
	for name, c := range map[string]struct{ script, want string }{
		"standard error": {`echo '{"report": []}'; echo '  Volume group "vg0" not found' >&2`, `exit status 5: Volume group "vg0" not found`},
		"the report":     {`printf %s '` + log + `]}'`, `exit status 5: Volume group "vg0" not found`},
		"half a report":  {`printf %s '` + log + `'`, `not found`},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "lvm"), []byte("#!/bin/sh\n"+c.script+"\nexit 5\n"), 0o755); err != nil {
			t.Fatal(err)
		}
		t.Setenv("PATH", dir)
		if _, err := runAs(true, "lvs"); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestPrivilegesAreBlamedOnlyIfLVMCannotWorkAtAll(t *testing.T) {
	const fail = "echo its words >&2; exit "
	for name, c := range map[string]struct {
		script string
		blamed bool
	}{
		"every command fails": {fail + "5", true},
		"it sees no disk":     {`[ $1 != vgs ] || exit 0; ` + fail + "5", true},
		"it sees a group":     {`[ $1 != vgs ] || { echo vg1; exit 0; }; ` + fail + "5", false},
		"wrong usage":         {fail + "3", false},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "lvm"), []byte("#!/bin/sh\n"+c.script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
		t.Setenv("PATH", dir)
		if _, err := runAs(false, "lvs"); err == nil || !strings.Contains(err.Error(), "its words") || errors.Is(err, ErrUnprivileged) != c.blamed {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

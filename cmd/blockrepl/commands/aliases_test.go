package commands

import (
	"encoding/json"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/internal/cmdtest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

func TestOldSpellingsAreTranslated(t *testing.T) {
	for old, want := range map[string]string{
		"verify db --repair --from b":          "volume scrub db --repair --winner b",
		"resolve db -keep=b":                   "volume resolve db --winner=b",
		"restore new --volume --to --to=-1d":   "backup restore new --source --to --at=-1d",
		"archive verify db --data --from u":    "backup verify db --read-data --archive u",
		"cert --admin eve":                     "cert create --for-admin eve",
		"cert renew --admin x:1":               "cert renew --admin x:1",
		"help forget":                          "help volume member exclude",
		"init -- --keep":                       "volume init -- --keep",
		"volume create restore 1G --keep 1GiB": "volume create restore 1G --keep 1GiB",
	} {
		if got := strings.Join(translate(newApp(io.Discard, io.Discard).Commands, strings.Fields(old)).words, " "); got != want {
			t.Errorf("%s: got %q, want %q", old, got, want)
		}
	}
}

// Package e2e runs such lines against servers, and compares their output with that of 0.3.0.
func TestEveryLineOfTheReleasedManualParses(t *testing.T) {
	commands := newApp(io.Discard, io.Discard).Commands
	lines := strings.Split(strings.TrimSpace(string(cmdtest.ReadFile(t, "testdata/manual-0.3.0.txt"))), "\n")[1:]
	for _, text := range lines {
		l := translate(commands, strings.Fields(text))
		if l.command == nil || len(l.command.Subcommands) > 0 && len(l.arguments) > 0 {
			t.Errorf("%s: no such command", text)
			continue
		}
		for _, name := range l.options {
			if name != "help" && !hasFlag(l.command.Flags, name) {
				t.Errorf("%s: no flag --%s", text, name)
			}
		}
	}
	if len(lines) != 186 {
		t.Errorf("read %d lines, want 186", len(lines))
	}
}

func TestErrorsAreJSONTooExceptInOldSpellings(t *testing.T) {
	nobody := " --json --admin unix:" + filepath.Join(t.TempDir(), "none")
	for typed, want := range map[string]string{"volume list": "no-answer", "volume resize db big": "bad-request", "volume frob": "bad-request", "status --frob": "bad-request", "check --cluster lab": "bad-request"} {
		code, out, errs := runHere(t, strings.Fields(typed+nobody)...)
		var got errorReport
		if err := json.Unmarshal([]byte(errs), &got); err != nil || out != "" || got.Code != want || got.ExitStatus != code || got.Text == "" {
			t.Errorf("%s: exit %d, stdout %q, stderr %q, want JSON with code %s", typed, code, out, errs, want)
		}
	}
	if code, _, errs := runHere(t, strings.Fields("resize db big"+nobody)...); code != term.ExitUsage || !strings.HasPrefix(errs, "blockrepl: ") {
		t.Errorf("resize: exit %d, stderr %q, want text", code, errs)
	}
}

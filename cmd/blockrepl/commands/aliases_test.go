package commands

import (
	"encoding/json"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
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

func TestAdviceUsesTheFlagsOfTheTypedSpelling(t *testing.T) {
	for typed, want := range map[string]string{"restore db": "add --to 13 for less", "backup restore db": "add --at 13 for less"} {
		l := translate(newApp(io.Discard, io.Discard).Commands, strings.Fields(typed))
		if got := l.inTypedSpelling("add --at 13 for less"); got != want {
			t.Errorf("%s: got %q, want %q", typed, got, want)
		}
	}
}

func TestErrorsAreJSONTooExceptInOldSpellings(t *testing.T) {
	nobody := " --json --admin unix:" + filepath.Join(t.TempDir(), "none")
	for typed, want := range map[string]string{"volume list": "no-answer", "volume resize db big": "bad-request", "volume frob": "bad-request", "status --frob": "bad-request", "check --cluster lab": "bad-request"} {
		code, out, errs := runHere(t, strings.Fields(typed+nobody)...)
		var got errorReport
		lines := strings.Split(strings.TrimSpace(errs), "\n")
		if !strings.HasPrefix(errs, "blockrepl: ") {
			t.Errorf("%s: stderr %q, want the message first", typed, errs)
		}
		if err := json.Unmarshal([]byte(lines[len(lines)-1]), &got); err != nil || out != "" || got.Code != want || got.ExitStatus != code || got.Text == "" {
			t.Errorf("%s: exit %d, stdout %q, stderr %q, want JSON with code %s", typed, code, out, errs, want)
		}
	}
	if code, _, errs := runHere(t, strings.Fields("resize db big"+nobody)...); code != term.ExitUsage || !strings.HasPrefix(errs, "blockrepl: ") || strings.Contains(errs, `{"error"`) {
		t.Errorf("resize: exit %d, stderr %q, want text", code, errs)
	}
}

var (
	// hint matches a command in a text, up to the end of its clause.
	hint = regexp.MustCompile("blockrepl ([a-z]+(?: [^ `\";,&|()\\\\]+)*)")
	// mayMeetOlder matches the files that keep the old spellings: they may call an older program, or describe one.
	mayMeetOlder = regexp.MustCompile(`_test\.go$|testdata/|commands/aliases|^deploy/(proxmox|ansible)/|^\.|^bin/|^CHANGES`)
	// oldFlag matches advice to add a flag that is no longer shown.
	oldFlag = regexp.MustCompile(`(add|with|or) --(force|to)\b`)
)

func TestTidyMessagesUseTodaysSpelling(t *testing.T) {
	commands, found := newApp(io.Discard, io.Discard).Commands, 0
	err := fs.WalkDir(os.DirFS(repository), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || mayMeetOlder.MatchString(path) || !slices.Contains(strings.Fields(".go .html .js .yaml .json .toml .txt .service .tpl .md"), filepath.Ext(path)) {
			return err
		}
		for i, text := range strings.Split(readDoc(t, path), "\n") {
			code, _, _ := strings.Cut(text, "// ")
			if oldFlag.MatchString(code) && !strings.Contains(code, "to override them all") {
				t.Errorf("%s:%d: an old flag: %s", path, i+1, text)
			}
			for _, m := range hint.FindAllStringSubmatch(text, -1) {
				typed, _, _ := strings.Cut(m[1], " blockrepl ")
				l := translate(commands, strings.Fields(typed))
				noCommand := l.command == nil || len(l.command.Subcommands) > 0 && len(l.arguments) > 0 // prose, such as "blockrepl archive object"
				if noCommand || strings.Contains(code, "InitIdentity") {                                // that one is stored in records
					continue
				}
				found++
				if l.oldSpelling || strings.Join(l.words, " ") != typed || slices.Contains(l.options, "force") {
					t.Errorf("%s:%d: an old spelling: blockrepl %s", path, i+1, typed)
				}
			}
		}
		return nil
	})
	if err != nil || found < 300 {
		t.Errorf("found %d commands, %v", found, err)
	}
}

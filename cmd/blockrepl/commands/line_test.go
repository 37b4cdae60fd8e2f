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
)

func TestVerbWithoutItsNounIsRefusedWithASuggestion(t *testing.T) {
	for typed, want := range map[string]string{
		"bookmark remove vol0 monday": `"snapshot"`, "rollback vol0 --to monday": `"snapshot rollback"`, "promote vol0": `"volume promote"`,
		"forget vol0 c": `"volume member exclude"`, "restore db": `"backup restore"`, "volume verify vol0": `"volume scrub"`, "archive list": `"backup archive"`,
		"set vol0 keep=1GiB": `"volume set"`, "volume restore db": `"volume undelete"`, "volume remove db --force": "volume remove --help",
		"attach /dev/nbd0 vol0 --timeout 1s": `"--request-timeout"`,
	} {
		code, _, errs := runHere(t, append(strings.Fields(typed), "--admin", "unix:"+filepath.Join(t.TempDir(), "none"))...)
		if code != term.ExitUsage || !strings.Contains(errs, want) {
			t.Errorf("%s: exit %d, stderr %q, want wrong usage with %s", typed, code, errs, want)
		}
	}
}

func TestErrorsAreJSONToo(t *testing.T) {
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
}

var (
	// hint matches a command in a text, up to the end of its clause.
	hint = regexp.MustCompile("blockrepl ([a-z]+(?: [^ `\";,&|()\\\\]+)*)")
	// notShown matches the files whose commands no user is told to type.
	notShown = regexp.MustCompile(`_test\.go$|testdata/|^\.|^bin/|^CHANGES`)
	// oldFlag matches advice to add a flag that no command has.
	oldFlag = regexp.MustCompile(`(add|with|or) --(force|to)\b`)
)

func TestTidyMessagesUseTodaysSpelling(t *testing.T) {
	commands, found := newApp(io.Discard, io.Discard).Commands, 0
	err := fs.WalkDir(os.DirFS(repository), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || notShown.MatchString(path) || !slices.Contains(strings.Fields(".go .html .js .yaml .json .toml .txt .service .tpl .md"), filepath.Ext(path)) {
			return err
		}
		for i, text := range strings.Split(readDoc(t, path), "\n") {
			code, _, _ := strings.Cut(text, "// ")
			if oldFlag.MatchString(code) {
				t.Errorf("%s:%d: an old flag: %s", path, i+1, text)
			}
			for _, m := range hint.FindAllStringSubmatch(text, -1) {
				typed, _, _ := strings.Cut(m[1], " blockrepl ")
				l := parseLine(commands, strings.Fields(typed))
				noCommand := l.command == nil || len(l.command.Subcommands) > 0 && len(l.arguments) > 0 // prose, such as "blockrepl archive object"
				if noCommand || strings.Contains(code, "InitIdentity") {                                // that one is stored in records
					continue
				}
				found++
				if strings.Join(l.words, " ") != typed || slices.Contains(l.options, "force") {
					t.Errorf("%s:%d: not the standard spelling: blockrepl %s", path, i+1, typed)
				}
			}
		}
		return nil
	})
	if err != nil || found < 300 {
		t.Errorf("found %d commands, %v", found, err)
	}
}

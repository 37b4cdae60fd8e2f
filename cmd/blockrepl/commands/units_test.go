package commands

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// The threshold is ten times what systemd-analyze calls the exposure of a unit.
func TestUnitsAreSandboxed(t *testing.T) {
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		if os.Getenv("CI") != "" {
			t.Fatal("needs systemd-analyze, of the package systemd")
		}
		t.Skip("needs systemd-analyze")
	}
	// attach needs root, and must not have a mount namespace of its own: the unit says why.
	for unit, threshold := range map[string]string{"blockrepl.service": "25", "blockrepl-attach@.service": "40", "blockrepl-docker.service": "46", "blockrepl-shares.service": "53"} {
		path := filepath.Join(repository, "deploy/systemd", unit)
		out, err := exec.CommandContext(t.Context(), "systemd-analyze", "security", "--offline=true", "--no-pager", "--threshold="+threshold, path).CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v:\n%s", unit, err, out)
		}
	}
	namespace := regexp.MustCompile(`(?m)^(Private(Tmp|Devices|Mounts|IPC)|Protect(System|Home|Proc|Kernel\w+|ControlGroups|Hostname)|\w*(Paths|Directory)|TemporaryFileSystem|MountFlags|ProcSubset)=`)
	for _, unit := range []string{"blockrepl-attach@.service", "blockrepl-docker.service", "blockrepl-shares.service"} {
		if m := namespace.FindString(readDoc(t, "deploy/systemd/"+unit)); m != "" {
			t.Errorf("%s: %s copies the host's mounts", unit, m)
		}
	}
}

// A panic and the signal of systemd's watchdog end a Go program with the status of wrong usage, unless GOTRACEBACK is crash.
func TestUnitsAreRestartedAfterACrashButNotAfterWrongUsage(t *testing.T) {
	units, err := filepath.Glob(filepath.Join(repository, "deploy/systemd/*.service"))
	if err != nil || len(units) == 0 {
		t.Fatalf("found the units %q, %v", units, err)
	}
	for _, path := range units {
		unit := filepath.Base(path)
		text := readDoc(t, "deploy/systemd/"+unit)
		has := func(line string) bool { return regexp.MustCompile(`(?m)^` + line + `$`).MatchString(text) }
		preventsRestart := func(status int) bool { return has(fmt.Sprintf(`RestartPreventExitStatus=.*\b%d\b.*`, status)) }
		wrongUsage := term.ExitUsage
		if has(`ExecStart=blockrepl serve .*`) {
			wrongUsage = term.ExitConfig
		}
		if !has("Restart=on-failure") || !preventsRestart(wrongUsage) {
			t.Errorf("%s: want a restart after failures, except for status %d", unit, wrongUsage)
		}
		aborts := has("Environment=GOTRACEBACK=crash") && has("LimitCORE=0")
		if preventsRestart(term.ExitUsage) && !aborts {
			t.Errorf("%s: a crash must end with SIGABRT, and leave no core file", unit)
		}
	}
}

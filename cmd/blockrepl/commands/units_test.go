package commands

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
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

// The socket once had the group disk, so that a QEMU which could open volumes could open every disk of its host.
func TestUnitsGiveTheSocketAGroupOfItsOwn(t *testing.T) {
	for file, lines := range map[string][]string{
		"blockrepl.service": {"Group=" + config.UnitGroup, "SupplementaryGroups=disk", "UMask=0077"},
		"blockrepl.socket":  {"SocketGroup=" + config.UnitGroup},
		"sysusers.conf":     {"g " + config.UnitGroup + " -"},
	} {
		for _, line := range lines {
			if !strings.Contains(readDoc(t, "deploy/systemd/"+file), "\n"+line+"\n") {
				t.Errorf("%s lacks the line %s", file, line)
			}
		}
	}
}

// libvirt includes the rules in the body of each VM's profile.
func TestAppArmorAcceptsTheRulesForLibvirt(t *testing.T) {
	if _, err := exec.LookPath("apparmor_parser"); err != nil {
		if os.Getenv("CI") != "" {
			t.Fatal("needs apparmor_parser, of the package apparmor")
		}
		t.Skip("needs apparmor_parser")
	}
	parser := exec.CommandContext(t.Context(), "apparmor_parser", "--skip-kernel-load", "--skip-cache", "--debug")
	parser.Stdin = strings.NewReader("profile vm {\n" + readDoc(t, "deploy/examples/libvirt-apparmor") + "}\n")
	out, err := parser.CombinedOutput()
	if err != nil || !regexp.MustCompile(`Mode:\s+rwa.*run/blockrepl/nbd.sock`).Match(out) {
		t.Errorf("got %v, want a rule that lets a VM read and write the socket:\n%s", err, out)
	}
}

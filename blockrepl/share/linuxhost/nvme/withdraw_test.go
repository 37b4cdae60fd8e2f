package nvme

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// Bug: an object with an unreadable attribute was taken for another program's. The withdrawal succeeded and left the object,
// which then kept this host from serving the share again.
func TestUnreadableAttributeFailsTheWithdrawal(t *testing.T) {
	defer func(subsystems, ports string) { subsystemsDir, portsDir = subsystems, ports }(subsystemsDir, portsDir)
	for _, attribute := range []string{"subsystems/nqn.test/attr_serial", "ports/1/addr_traddr"} {
		dir := t.TempDir()
		subsystemsDir = filepath.Join(dir, "subsystems")
		portsDir = filepath.Join(dir, "ports")
		k := New(slog.New(slog.DiscardHandler)).(*kind)
		made := inventory{Subsystem: "nqn.test", Port: 1}
		if err := errors.Join(k.save(dir, made), os.MkdirAll(namespacePath(made.Subsystem), 0o700), os.MkdirAll(filepath.Join(dir, attribute), 0o700)); err != nil {
			t.Fatal(err)
		}
		if err := k.Withdraw(t.Context(), "serial", dir); !errors.Is(err, unix.EISDIR) || !exists(inventoryPath(dir)) {
			t.Errorf("%s: got %v, want the error of the read, and an inventory for the next attempt", attribute, err)
		}
	}
}

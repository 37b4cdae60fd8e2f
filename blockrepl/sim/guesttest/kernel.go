package guesttest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Debian's cloud kernels have NVMe/TCP, which User-mode Linux lacks. They run under QEMU, where a boot and every program
// take much longer, so they suit only the campaign.
const (
	QEMU    = "qemu"     // the newest for this host's release
	QEMUOld = "qemu-old" // the one with which that release came out
)

// Kernel is what a guest boots. The zero value is User-mode Linux.
type Kernel struct {
	Name      string   // "", QEMU or QEMUOld
	Arguments []string // are added to the kernel's command line
}

func (k Kernel) dir(t *testing.T) string {
	t.Helper()
	dir := kernelDir(t)
	if k.Name == "" {
		return dir
	}
	dir = filepath.Join(filepath.Dir(dir), k.Name)
	_, missingKernel := os.Stat(dir)
	_, missingQEMU := exec.LookPath("qemu-system-x86_64")
	if missingKernel != nil || missingQEMU != nil {
		lacks(t, "QEMU, and the kernels that `make shares` fetches")
	}
	return dir
}

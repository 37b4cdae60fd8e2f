package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

const (
	proxmoxDir = "../../../deploy/proxmox"
	storageID  = "br"
)

// pveNode is the Proxmox plugin in a Perl process in taint mode, beside the server of its node.
type pveNode struct {
	t       *testing.T
	c       *cluster
	server  *server
	dir     string            // holds the monitor sockets of its VMs
	scfg    map[string]string // its section of storage.cfg
	in      io.Writer
	replies *bufio.Reader
}

func startPVENode(t *testing.T, c *cluster, s *server) *pveNode {
	t.Helper()
	need(t, "perl", "qemu-io")
	n := &pveNode{t: t, c: c, server: s, dir: t.TempDir(),
		scfg: map[string]string{"blockrepl-admin": s.admin, "blockrepl-socket": strings.TrimPrefix(s.nbd, "unix:")}}
	ctx, cancel := context.WithTimeout(t.Context(), 2*toolWait)
	cmd := exec.CommandContext(ctx, "perl", "-T", "-I", proxmoxDir, "-I", proxmoxDir+"/testdata", proxmoxDir+"/testdata/node.pl", program, n.dir)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cancel(); _ = cmd.Wait() })
	n.in, n.replies = in, bufio.NewReader(out)
	return n
}

// try calls a method, and returns its results and the message with which it died.
func (n *pveNode) try(method string, args ...any) (results []any, failure string) {
	n.t.Helper()
	var reply struct {
		Results []any
		Error   string
	}
	if err := json.NewEncoder(n.in).Encode(append([]any{method}, args...)); err != nil {
		n.t.Fatal(err)
	}
	line, err := n.replies.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, &reply)
	}
	if err != nil {
		n.t.Fatalf("%s: %v", method, err)
	}
	return reply.Results, reply.Error
}

// call returns a method's first result.
func (n *pveNode) call(method string, args ...any) any {
	n.t.Helper()
	results, failure := n.try(method, args...)
	if failure != "" {
		n.t.Fatalf("%s: %s", method, failure)
	}
	return append(results, nil)[0]
}

func (n *pveNode) refuses(says, method string, args ...any) {
	n.t.Helper()
	if _, failure := n.try(method, args...); !strings.Contains(failure, says) {
		n.t.Errorf("%s: got %q, want a failure with %q", method, failure, says)
	}
}

func (n *pveNode) alloc(vmid int, name any, kib int) string {
	n.t.Helper()
	return n.call("alloc_image", storageID, n.scfg, vmid, "raw", name, kib).(string)
}

// images returns "VOLID=SIZE" for each disk of a VM.
func (n *pveNode) images(vmid int) string {
	n.t.Helper()
	var list []string
	for _, image := range n.call("list_images", storageID, n.scfg, vmid).([]any) {
		list = append(list, fmt.Sprintf("%s=%.0f", image.(map[string]any)["volid"], image.(map[string]any)["size"]))
	}
	return strings.Join(list, " ")
}

// io runs a command of qemu-io on a disk, or on its snapshot.
func (n *pveNode) io(disk string, snapshot any, command string) {
	n.t.Helper()
	args := []string{"-f", "raw", "-c", command, n.call("path", n.scfg, disk, storageID, snapshot).(string)}
	if strings.HasPrefix(command, "read") {
		args = append(args, "-r")
	}
	if out := tool(n.t, "qemu-io", args...); strings.Contains(out, "failed") {
		n.t.Fatalf("%s on %s: %s", command, disk, out)
	}
}

// snapshots returns the names of a disk's snapshots.
func (n *pveNode) snapshots(disk string) string {
	n.t.Helper()
	list, err := adminOf(n.t, n.server).Snapshots(n.t.Context(), storageID+"."+disk)
	if err != nil {
		n.t.Fatal(err)
	}
	var names []string
	for _, b := range list.Snapshots {
		names = append(names, b.Name)
	}
	return strings.Join(names, " ")
}

// bootSector is a guest that writes itself to sector 1, 2, 3 and so on, and halts at the first error. Each copy
// holds the number of its sector at bootCounter.
var bootSector = func() []byte {
	sector := make([]byte, 512)
	copy(sector, []byte{
		0x31, 0xc0, 0x8e, 0xd8, // xor ax, ax; mov ds, ax
		0x66, 0xff, 0x06, 0x28, 0x7c, // next: inc dword [0x7c00+bootCounter]
		0xbe, 0x20, 0x7c, // mov si, request
		0xb8, 0x00, 0x43, 0xb2, 0x80, 0xcd, 0x13, // have the BIOS write to the first disk
		0x73, 0xef, // jnc next
		0xf4, 0xeb, 0xfd, // halt for good
	})
	copy(sector[0x20:], []byte{16, 0, 1, 0, 0x00, 0x7c, 0, 0}) // request: one sector from 0x7c00, then its number
	copy(sector[510:], []byte{0x55, 0xaa})
	return sector
}()

const bootCounter = 0x28

// drive returns the arguments with which Proxmox VE 8 opens a disk.
func (n *pveNode) drive(disk string) []string {
	return []string{"-drive", fmt.Sprintf("file=%s,if=none,id=disk,format=raw,cache=none,detect-zeroes=on,werror=report", n.call("path", n.scfg, disk, storageID))}
}

// blockdev returns the arguments with which Proxmox VE 9 opens a disk.
func (n *pveNode) blockdev(disk string) []string {
	file := n.call("qemu_blockdev_options", n.scfg, storageID, disk, "10.0", map[string]any{}).(map[string]any)
	file["node-name"] = "e0"
	text, err := json.Marshal(map[string]any{"driver": "throttle", "node-name": "disk", "throttle-group": "limits",
		"file": map[string]any{"driver": "raw", "node-name": "f0", "file": file}})
	if err != nil {
		n.t.Fatal(err)
	}
	return []string{"-object", "throttle-group,id=limits", "-blockdev", string(text)}
}

// startVM starts QEMU, and returns a function that shuts it down.
func (n *pveNode) startVM(vmid int, args ...string) (quit func()) {
	n.t.Helper()
	need(n.t, "qemu-system-x86_64")
	monitor := filepath.Join(n.dir, fmt.Sprint(vmid, ".qmp"))
	_ = os.Remove(monitor)
	cmd := exec.CommandContext(n.t.Context(), "qemu-system-x86_64", append(args, "-nodefaults", "-display", "none", "-accel", "tcg", "-m", "16",
		"-qmp", "unix:"+monitor+",server=on,wait=off", "-device", "virtio-blk-pci,drive=disk,bootindex=0")...)
	cmd.Stderr, cmd.SysProcAttr = n.t.Output(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = cmd.Wait() })
	n.awaitQMP(vmid, "query-status", "status:")
	return func() {
		n.try("qmp", vmid, "quit") // QEMU may end before it replies
		if err := cmd.Wait(); err != nil {
			n.t.Errorf("QEMU ended with %v", err)
		}
	}
}

// awaitQMP waits until the reply to a command contains a text.
func (n *pveNode) awaitQMP(vmid int, command, text string) {
	n.t.Helper()
	n.c.await(soon, command+" shows "+text, func() (bool, string) {
		results, failure := n.try("qmp", vmid, command)
		return strings.Contains(fmt.Sprint(results), text), fmt.Sprint(results, failure)
	})
}

// awaitWrites waits until the guest has completed more writes, and returns their total in this process.
func (n *pveNode) awaitWrites(vmid int) (total int) {
	n.t.Helper()
	const more = 20
	first := -1
	n.c.await(soon, "the guest writes", func() (bool, string) {
		stats := n.call("qmp", vmid, "query-blockstats").([]any)[0].(map[string]any)["stats"].(map[string]any)
		if total = int(stats["wr_operations"].(float64)); first < 0 {
			first = total
		}
		return total >= first+more, fmt.Sprintf("%d writes, %v failed", total, stats["failed_wr_operations"])
	})
	return total
}

package commands

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// devPorts returns the lowest base port, from 10809 in steps of 100, at which all servers' ports are free. If
// a port is taken before a server binds it, that server reports the error.
func devPorts() (base int, err error) {
	for move := range devPortTries {
		base = devBasePort + 100*move
		if allFree(base) {
			return base, nil
		}
	}
	return 0, fmt.Errorf("dev: no free ports on 127.0.0.1 from 10809 to %d; stop a program that listens there", base+22)
}

func allFree(base int) bool {
	for i := range devIDs {
		for offset := range 3 {
			ln, err := net.Listen("tcp", string(devAddr(base, i, offset)))
			if err != nil {
				return false
			}
			ln.Close()
		}
	}
	return true
}

// typedName returns the command that runs this executable: its name if PATH resolves to it, otherwise its
// path.
func typedName() string {
	const name = "blockrepl"
	self, err := os.Executable()
	if err != nil {
		return name
	}
	if found, err := exec.LookPath(name); err == nil && datadir.SameFile(found, self) {
		return name
	}
	if cwd, err := os.Getwd(); err == nil {
		if rel, err := filepath.Rel(cwd, self); err == nil && filepath.IsLocal(rel) && strings.Contains(rel, "/") {
			return rel
		}
	}
	return self
}

// showDev prints the servers and the commands to try next.
func showDev(w io.Writer, dir string, servers []*devServer) {
	t := term.NewTable(w)
	t.Row("SERVER", "PID", "NBD", "ADMIN", "LOG")
	for _, s := range servers {
		t.Row(s.cfg.ID, fmt.Sprint(s.cmd.Process.Pid), "nbd://"+string(s.cfg.NBD[0])+"/vol0", string(s.cfg.Admin), s.logged)
	}
	t.Flush()
	// Look up the master. In a reused directory the previous master leads again, and that need not be server a.
	i := max(0, slices.IndexFunc(servers, func(s *devServer) bool { return s.cfg.ID == s.volume.Master }))
	a := servers[i]
	b := servers[(i+1)%len(servers)]
	c := servers[(i+2)%len(servers)]
	program, at, device := typedName(), a.cfg.NBD[0], cmp.Or(attach.FreeDevice(), "DEVICE")
	mount := filepath.Join(dir, "mnt")
	next := "another server takes over within seconds"
	if a.volume.OnDegraded != devOnDegraded {
		next = fmt.Sprintf("then take over: %s volume promote vol0 --admin %s", program, b.cfg.Admin)
	}
	if servers[0].cfg.NBD[0] != "127.0.0.1:10809" {
		fmt.Fprintln(w, "some ports from 10809 on are taken, so these are higher")
	}
	fmt.Fprintf(w, `
Use the volume, as root:
   modprobe nbd
   %s attach %s vol0 %s %s %s
   mkfs.ext4 %s                # once, in another terminal
   mount %s /mnt
or without the kernel's driver:
   nbdinfo nbd://%s/vol0
   mkdir -p %s; nbdfuse %s/vol0 nbd://%s/vol0 &

Watch it in a browser: http://%s/

Kill the master, and look:
   kill -9 %d        # %s
   %s status --admin %s

Start it again:
   %s serve --config %s

Ctrl-C stops all servers. Data, configurations and logs: %s
`, program, device, at, b.cfg.NBD[0], c.cfg.NBD[0], device, device, at, mount, mount, at, b.cfg.Admin,
		a.cmd.Process.Pid, next, program, b.cfg.Admin, program, a.cfg.Path, dir)
}

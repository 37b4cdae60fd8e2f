package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// ansibleSSH replaces ssh for Ansible. It uses only its last two arguments, the host and the command.
const ansibleSSH = `while [ $# -gt 2 ]; do shift; done
exec nsenter --target "$(cat "$HOSTS/$1/process")" --mount --net -- sh -c "$2"`

// TestRecipeAnsibleSetsUpThreeBareHosts runs the playbook on three hosts that have the program and
// nothing else: with --check, which changes nothing, for real, and once more, which has nothing to do.
func TestRecipeAnsibleSetsUpThreeBareHosts(t *testing.T) {
	inCampaign(t)
	need(t, "ansible-playbook")
	n := newNetwork(t, "a", "b", "c")
	hosts := newBareHosts(t, n, "a", "b", "c")
	all := filepath.Dir(hosts[0].dir)
	write := func(name, text string) string {
		path := filepath.Join(all, name)
		if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
		return path
	}
	inventory := "[blockrepl_servers]\n"
	for _, h := range hosts {
		h.types(t, "systemd-sysusers") // as the package does
		inventory += n.host(h.id) + "\n"
	}
	inventory += "[blockrepl_clients]\n" + n.host("c") + " blockrepl_shares=true\n" // which is a server and a gateway, too
	inventory = write("inventory.ini", inventory+"[all:vars]\nblockrepl_open_nbd=true\nblockrepl_size=16MiB\nansible_python_interpreter=/usr/bin/python3\nansible_ssh_executable="+
		write("ansible-ssh", "#!/bin/sh\n"+ansibleSSH+"\n")+"\n")
	try := func(args ...string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "ansible-playbook", append([]string{"-i", inventory, "../../../deploy/ansible/site.yml"}, args...)...)
		cmd.Env = append(os.Environ(), "PATH="+all+"/tools:"+os.Getenv("PATH"), "HOSTS="+all, "HOME="+all,
			"ANSIBLE_PIPELINING=1", "ANSIBLE_SSH_TRANSFER_METHOD=piped", "ANSIBLE_NOCOLOR=1", "ANSIBLE_LOCAL_TEMP="+all+"/tmp", "ANSIBLE_REMOTE_TEMP=/run/ansible")
		out, err := cmd.CombinedOutput()
		t.Logf("ansible-playbook %v:\n%s", args, out)
		return string(out), err
	}
	play := func(args ...string) string {
		t.Helper()
		out, err := try(args...)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}

	if out, err := try("--extra-vars", "blockrepl_open_nbd=false"); err == nil || !strings.Contains(out, "set blockrepl_open_nbd=true") {
		t.Errorf("with clients and a closed port, the playbook ends with %v", err)
	}
	play("--check")
	for _, h := range hosts {
		if exists(h.dir + "/etc/blockrepl") {
			t.Errorf("--check has changed host %s", h.id)
		}
	}
	play()
	for _, h := range hosts {
		if v := h.status(t, &cluster{t: t}); v.State != client.StateHealthy || len(v.InSync) != len(hosts) {
			t.Errorf("on host %s the volume is not healthy: %s", h.id, summary(v))
		}
	}
	text, err := os.ReadFile(hosts[2].dir + "/etc/blockrepl/attach-nbd0")
	if want := fmt.Sprintf("VOLUME=vol0\nSERVERS=%s:10809 %s:10809 %s:10809\n", n.host("a"), n.host("b"), n.host("c")); string(text) != want {
		t.Errorf("the client's file holds %q, %v, want %q", text, err, want)
	}
	if !exists(hosts[2].dir+"/run/started-blockrepl-attach@nbd0", hosts[2].dir+"/run/enabled-blockrepl-attach@nbd0") {
		t.Error("the client's device is not attached")
	}
	for _, h := range hosts {
		if got := exists(h.dir+"/run/started-blockrepl-shares", h.dir+"/run/enabled-blockrepl-shares"); got != (h.id == "c") {
			t.Errorf("host %s is a gateway: %v", h.id, got)
		}
	}
	if strings.Count(play(), "changed=0") != len(hosts) {
		t.Error("once more it changes something")
	}
}

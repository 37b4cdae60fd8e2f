package commands

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// planBoot prints the jobs of a boot with the units and the fstab in the current directory. It starts nothing.
const planBoot = `mkdir generated
SYSTEMD_FSTAB=$PWD/fstab SYSTEMD_PROC_CMDLINE= /lib/systemd/system-generators/systemd-fstab-generator $PWD/generated $PWD/generated $PWD/generated
SYSTEMD_UNIT_PATH=$PWD:$PWD/generated:/lib/systemd/system /lib/systemd/systemd --test --system --no-pager --log-target=console --unit boot.target`

// With an archive on NFS, the gateway's unit once closed a cycle, and the host booted without its server. Each boot here has
// all our units and all mounts of the manual, because a cycle among some of them is also a cycle among all.
func TestSystemdCanOrderEveryBootOfTheManual(t *testing.T) {
	if _, err := os.Stat("/lib/systemd/systemd"); err != nil {
		if os.Getenv("CI") != "" {
			t.Fatal("needs the package systemd")
		}
		t.Skip("needs systemd")
	}
	quote := func(page, pattern string) string {
		line := regexp.MustCompile(`(?m)^    ` + pattern + `\n`).FindString(readDoc(t, page))
		if line == "" {
			t.Fatalf("%s has no line like %s", page, pattern)
		}
		return strings.TrimLeft(line, " ")
	}
	// Stand-ins for other packages' units, with the orderings that bear on ours.
	const service = "\n[Service]\nExecStart=/bin/true\n"
	files := map[string]string{
		"open-iscsi.service":     "[Unit]\nDefaultDependencies=no\nAfter=network-online.target\nBefore=remote-fs-pre.target\nWants=remote-fs-pre.target" + service,
		"libvirt-guests.service": "[Unit]\nAfter=remote-fs.target" + service,
		"libvirtd.service":       "[Unit]\nAfter=network.target remote-fs.target" + service,
		"virtqemud.service":      "[Unit]\nAfter=network.target remote-fs.target" + service,
		"docker.service":         "[Unit]\nAfter=network-online.target\nRequiresMountsFor=/data /mnt/files" + service,
	}
	var units []string
	ours, _ := filepath.Glob(filepath.Join(repository, "deploy/systemd/blockrepl*"))
	for _, path := range ours {
		files[filepath.Base(path)] = readDoc(t, "deploy/systemd/"+filepath.Base(path))
	}
	for name := range files {
		units = append(units, strings.Replace(name, "@", "@nbd0", 1))
	}
	files["boot.target"] = "[Unit]\nWants=basic.target remote-fs.target " + strings.Join(units, " ") + "\n"
	files["remote-fs.target.d/attach.conf"] = "[Unit]\nWants=blockrepl-attach@nbd0.service\n"
	files["blockrepl.service.d/override.conf"] = "[Unit]\n" + quote("docs/setup.md", "RequiresMountsFor=/mnt/images")
	clients := quote("docs/clients.md", "/dev/nbd0 /data .*") + quote("docs/shares/shares.md", `\S+ /mnt/files nfs .*`)
	for name, mounts := range map[string]string{
		"local disks":   "/dev/sdb /mnt/images ext4 defaults\n/dev/mapper/crypt0 /var/lib/blockrepl ext4 defaults\n/dev/sdd /srv/blockrepl/d1 xfs nofail\n",
		"NFS":           "nas:/backup /mnt/images nfs defaults\n",
		"network disks": "/dev/sdb /mnt/images ext4 _netdev\n/dev/sdc /var/lib/blockrepl ext4 _netdev\n",
	} {
		files["fstab"] = clients + mounts
		plan := bootPlan(t, files)
		if cycle := regexp.MustCompile(`.*(ordering cycle|Found dependency).*\n`).FindAllString(plan, -1); cycle != nil {
			t.Errorf("a server on %s:\n%s", name, strings.Join(cycle, ""))
		}
		for _, unit := range append(units, "blockrepl.service", "mnt-images.mount", "mnt-files.mount", "data.mount") {
			if !strings.Contains(plan, "Action: "+unit+" -> start") {
				t.Errorf("a server on %s: the boot does not start %s", name, unit)
			}
		}
		_, server, _ := strings.Cut(plan, "-> Unit blockrepl.service:")
		server, _, _ = strings.Cut(server, "-> Unit ")
		for _, unit := range []string{"libvirtd.service", "virtqemud.service"} { // they carry out the autostart of VMs
			if !strings.Contains(server, "Before: "+unit) {
				t.Errorf("a server on %s: %s does not wait for it", name, unit)
			}
		}
	}
}

func bootPlan(t *testing.T, files map[string]string) string {
	t.Helper()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("/tmp", "boot") // another user cannot enter t.TempDir
	check(err)
	defer os.RemoveAll(dir)
	for name, text := range files {
		path := filepath.Join(dir, name)
		check(os.MkdirAll(filepath.Dir(path), 0o755))
		check(os.WriteFile(path, []byte(text), 0o644))
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", planBoot)
	cmd.Dir = dir
	if os.Getuid() == 0 { // systemd refuses --test for root
		const nobody = 65534
		check(os.Chown(dir, nobody, nobody))
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	plan, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v:\n%.2000s", err, plan)
	}
	return string(plan)
}

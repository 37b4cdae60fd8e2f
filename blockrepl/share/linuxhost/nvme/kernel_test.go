package nvme

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

const (
	foreignHost = "nqn.2026-01.test:foreign-host"
	disk        = "/dev/loop0"
	disk4096    = "/dev/loop1"
)

// One guest is both gateway and host, beside another program's target. The host runs without native multipath, so it
// holds its requests in another place than the host of TestKernelTakeovers does.
func TestKernelShare(t *testing.T) {
	guesttest.Campaign(t)
	// A failed authentication can take the host its whole timeout for admin commands.
	kernel := guesttest.Kernel{Name: guesttest.QEMU, Arguments: []string{"nvme_core.multipath=N", "nvme_core.admin_timeout=10"}}
	guesttest.RunOn(t, []guesttest.Kernel{kernel}, func(*guesttest.Guest) {}, func(g *guesttest.Guest) {
		must(g.T, newKind(g.T).Check(testShare("a", "10.9.0.1/32")))
		// The foreign port has the id that share "a" tries first.
		g.Shell(`modprobe -a loop nvme-tcp; truncate -s 16M /run/disk0 /run/disk1 /run/disk2
			losetup %[1]s /run/disk0; losetup -b 4096 %[2]s /run/disk1; cd %[3]s
			mkdir hosts/%[4]s subsystems/nqn.foreign subsystems/nqn.foreign/namespaces/1 ports/%[5]d
			ln -s $PWD/hosts/%[4]s subsystems/nqn.foreign/allowed_hosts/
			(cd subsystems/nqn.foreign/namespaces/1; echo /run/disk2 >device_path; echo 1 >buffered_io; echo 1 >enable)
			cd ports/%[5]d; echo tcp >addr_trtype; echo ipv4 >addr_adrfam; echo 127.0.0.1 >addr_traddr; echo 4420 >addr_trsvcid
			ln -s %[3]s/subsystems/nqn.foreign subsystems/`,
			disk, disk4096, nvmetDir, foreignHost, portID(testShare("a", "10.9.0.1/32").Serial, 0))
		foreign := describeNvmet(g.T)
		for _, c := range []struct {
			name string
			run  func(*testing.T)
		}{
			{"load", loadSurvivesRestartsAndUpdates},
			{"secrets", secretsAreDemandedAndChanged},
			{"two shares", twoSharesHaveAHostInCommon},
			{"refusals", conflictsChangeNothing},
			{"kill", killedProcessLeavesNothing},
			{"cleared", removalByAnotherProgramIsNoticed},
		} {
			passed := g.Run(c.name, func(t *testing.T) {
				c.run(t)
				wantNvmet(t, foreign)
			})
			if !passed {
				g.FailNow()
			}
		}
	})
}

func loadSurvivesRestartsAndUpdates(t *testing.T) {
	share := testShare("a", "10.9.0.1/32")
	s := serve(t, newKind(t), share, disk, "lo")
	if tryConnect(share, bob, "") == nil {
		t.Fatal("a host that is not allowed has connected")
	}
	for host, want := range map[string]bool{alice: true, bob: false} {
		out, err := nvmeTool("discover", share, host, "")
		if err != nil || strings.Contains(out, share.Target) != want || strings.Contains(out, "nqn.foreign") {
			t.Fatalf("%s discovers, with the error %v:\n%s", host, err, out)
		}
	}
	device := connect(t, share, alice, "")
	l := startLoad(t, device)

	s.withdraw()
	s = serve(t, newKind(t), share, disk, "lo")
	t.Logf("pause for a restart: %v", l.pause())

	s.removeAddress()
	s.addAddress()
	t.Logf("pause for a gap in the lease: %v", l.pause())

	guesttest.Shell(t, "truncate -s 32M /run/disk0; losetup -c "+disk)
	s.share.Initiators = []string{alice, bob}
	must(t, s.update())
	await(t, "the new size", func() bool {
		sectors, _ := configfs.Read("/sys/block/" + device + "/size")
		return sectors == fmt.Sprint(32<<20/512)
	})
	guesttest.Shell(t, fmt.Sprintf(`tr '\0' x </dev/zero | dd of=/dev/%[1]s bs=1M seek=24 count=4 iflag=fullblock oflag=direct
		[ $(du -m /run/disk0 | cut -f1) -ge 6 ]; blkdiscard -f -o 24M -l 4M /dev/%[1]s; [ $(du -m /run/disk0 | cut -f1) -le 3 ]`, device))

	// nvme-cli refuses a second connection to one subsystem, even under another name.
	must(t, configfs.Write("/dev/nvme-fabrics", "transport=tcp,traddr=10.9.0.1,trsvcid=4420,reconnect_delay=1,ctrl_loss_tmo=-1,nqn="+share.Target+
		",hostnqn="+bob+",hostid="+hostID(bob)))
	s.share.Initiators = []string{alice}
	must(t, s.update())
	await(t, "the end of the forbidden host's controller", func() bool { return controllerOf(bob) == "" })
	t.Logf("pause for forbidding another host: %v", l.pause())

	// The port cannot open again while the address is absent.
	s.share.Initiators = []string{alice, bob}
	must(t, s.update())
	s.removeAddress()
	s.share.Initiators = []string{alice}
	must(t, s.update())
	s.addAddress()
	must(t, s.Check())
	l.end()
	disconnect(t, alice)
	s.withdraw()
	wantError(t, s.Listen(), "withdrawn")
}

func secretsAreDemandedAndChanged(t *testing.T) {
	share := testShare("b", "fd00:9::1/128")
	share.BlockSize = 4096
	share.Secret.Password = guesttest.Shell(t, "nvme gen-dhchap-key --hmac=2 --nqn="+alice)
	share.Secret.TargetPassword = testKey(2)
	s := serve(t, newKind(t), share, disk4096, "lo")
	hostKey := "--dhchap-secret=" + share.Secret.Password
	for name, options := range map[string]string{
		"no key": "", "a wrong key": "--dhchap-secret=" + testKey(3), "a wrong key of the target": hostKey + " --dhchap-ctrl-secret=" + testKey(3),
	} {
		if tryConnect(share, alice, options) == nil {
			t.Fatalf("a host with %s has connected", name)
		}
	}
	device := connect(t, share, alice, hostKey+" --dhchap-ctrl-secret="+testKey(2))
	if got, _ := configfs.Read("/sys/block/" + device + "/queue/logical_block_size"); got != "4096" {
		t.Errorf("the host sees blocks of %s bytes, want 4096", got)
	}
	l := startLoad(t, device)
	s.withdraw()
	s = serve(t, newKind(t), share, disk4096, "lo")
	l.end()
	disconnect(t, alice)

	s.share.Secret.Password = testKey(4)
	must(t, s.update())
	if tryConnect(share, alice, hostKey) == nil {
		t.Fatal("a host with the former key has connected")
	}
	must(t, tryConnect(share, alice, "--dhchap-secret="+testKey(4)))
	disconnect(t, alice)

	s.share.Secret.Password = ""
	s.share.Secret.TargetPassword = ""
	must(t, s.update())
	must(t, tryConnect(share, alice, ""))
	disconnect(t, alice)
	s.withdraw()
}

func twoSharesHaveAHostInCommon(t *testing.T) {
	k := newKind(t)
	a := serve(t, k, testShare("a", "10.9.0.1/32"), disk, "lo")
	b := serve(t, k, testShare("b", "10.9.0.2/32"), disk, "lo")
	for _, key := range []string{testKey(1), "", testKey(2)} {
		before, err := readKeys(alice)
		must(t, err)
		a.share.Secret.Password = key
		b.share.Secret.Password = key
		wantError(t, k.Check(a.share), "the share vol-b")
		wantError(t, a.update(), "the share vol-b")
		if got, _ := readKeys(alice); got != before {
			t.Fatal("one share has changed the key of the other")
		}
		must(t, errors.Join(b.update(), a.update(), a.Check(), b.Check()))
		if got, _ := readKeys(alice); got != (keys{host: key}) || !exists(a.hostLink(alice)) || !exists(a.made.portLink()) {
			t.Fatal("the shares want the same key, but the host cannot connect with it")
		}
	}
	a.withdraw() // it has made the entry
	must(t, tryConnect(b.share, alice, "--dhchap-secret="+testKey(2)))
	disconnect(t, alice)
	b.kind = newKind(t) // as after a crash
	b.withdraw()
}

func conflictsChangeNothing(t *testing.T) {
	before := describeNvmet(t)
	refused := func(request export.Request, want string) {
		t.Helper()
		k := newKind(t)
		request.Dir = t.TempDir()
		_, err := k.Start(t.Context(), request)
		wantError(t, err, want)
		must(t, k.Withdraw(t.Context(), request.Share.Serial, request.Dir))
	}
	good := export.Request{Share: testShare("a", "10.9.0.1/32"), Device: disk}

	request := good
	request.Share.Target = "nqn.foreign"
	refused(request, "already has a subsystem nqn.foreign")

	request = good
	request.Share.Initiators = []string{alice, foreignHost}
	request.Share.Secret.Password = testKey(1)
	refused(request, "another program has entered it")

	request = good
	request.Device = disk4096
	refused(request, "blocks of 4096 bytes")

	guesttest.Shell(t, "cd "+portsDir+`; mkdir 1; cd 1; echo tcp >addr_trtype; echo ipv6 >addr_adrfam; echo :: >addr_traddr
		echo 4420 >addr_trsvcid; rm ../?????/subsystems/nqn.foreign; ln -s ../../subsystems/nqn.foreign subsystems/`)
	refused(good, "port 4420 of all addresses")
	guesttest.Shell(t, "cd "+portsDir+"; rm 1/subsystems/*; rmdir 1; ln -s "+subsystemPath("nqn.foreign")+" ?????/subsystems/")
	wantNvmet(t, before)

	// A foreign entry that fits is used, and stays even if nothing else uses it.
	must(t, os.Mkdir(hostPath(alice), 0o755))
	serve(t, newKind(t), good.Share, disk, "lo").withdraw()
	must(t, os.Remove(hostPath(alice)))
}

// killedProcessLeavesNothing stops a share's whole life before each of its changes.
func killedProcessLeavesNothing(t *testing.T) {
	before := describeNvmet(t)
	guesttest.Shell(t, "ip address add 10.9.0.1/32 dev lo")
	defer guesttest.Shell(t, "ip address del 10.9.0.1/32 dev lo")
	dir := t.TempDir()
	for changes := 0; ; changes++ {
		share := testShare("a", "10.9.0.1/32")
		share.Initiators = []string{alice, bob}
		share.Secret.Password = testKey(1)
		k := newKind(t)
		k.fault = dieAfter(changes)
		running, err := k.Start(t.Context(), export.Request{Share: share, Device: disk, Dir: dir})
		if err == nil {
			share.Initiators = []string{alice, foreignHost}
			share.Secret.Password = ""
			err = errors.Join(running.(*target).Listen(), running.Update(t.Context(), share), k.Withdraw(t.Context(), share.Serial, dir))
		}
		if err != nil && !errors.Is(err, errKilled) {
			t.Fatalf("after %d changes: %v", changes, err)
		}
		made, loadErr := loadInventory(dir)
		must(t, loadErr)
		isComplete := exists(namespacePath(share.Target)) && exists(allowedHostsPath(share.Target)+"/"+alice)
		if made.Port != 0 && exists(made.portLink()) && !isComplete {
			t.Fatalf("after %d changes the port listens for a subsystem that would turn its host away", changes)
		}
		must(t, newKind(t).Withdraw(t.Context(), share.Serial, dir))
		wantNvmet(t, before)
		if err == nil {
			t.Logf("stopped before each of %d changes", changes)
			return
		}
	}
}

func removalByAnotherProgramIsNoticed(t *testing.T) {
	s := serve(t, newKind(t), testShare("a", "10.9.0.1/32"), disk, "lo")
	must(t, s.Check())
	port := portPath(s.made.Port)
	must(t, configfs.Remove(s.made.portLink(), port))
	wantError(t, s.Check(), "removed the port")
	must(t, configfs.Write(namespacePath(s.share.Target)+"/enable", "0"))
	wantError(t, s.Check(), "the namespace")

	// The other program now makes a port of its own under the same id.
	must(t, errors.Join(os.Mkdir(port, 0o755), configfs.Write(port+"/addr_traddr", "10.9.0.9")))
	s.withdraw()
	must(t, os.Remove(port))
}

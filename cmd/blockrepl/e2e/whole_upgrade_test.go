package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

// TestShareHandoverDuringAWholeUpgrade follows docs/servers/upgrade.md with one cluster that has disks,
// projects, snapshots, shares and a standby site. A VM and clients of NBD, NFS and iSCSI verify their writes throughout.
func TestShareHandoverDuringAWholeUpgrade(t *testing.T) {
	o := previousSetup(t)
	kernelDir(t, guesttest.QEMU)
	inShareRig(t, "new", o, func(rig *shareRig) {
		vm := rig.bootVM()
		for range 2 {
			rig.bootHost().startGatewayOf(o.program)
		}
		rig.m = rig.bootClient(1)
		r := &takeoverTrial{shareRig: rig, rival: rig.bootClient(2), shares: []string{"files", "vm1"}}
		r.dir = r.useNFS("64MiB")
		r.disk = r.useISCSI("64MiB")
		r.moveTo(r.hosts[0])
		r.lockAndReserve()
		file := r.dir + "/blocks"
		r.m.run("dd if=/dev/zero of=%s bs=%d count=1 conv=fsync", file, blocksLoadBytes)
		u := prepareWholeUpgrade(rig.rig, o, r.shares...)

		r.m.startLoad(file, blocksLoad)
		r.m.startLoad(r.disk, blocksLoad)
		for _, volume := range vmDisks {
			vm.startLoad("/dev/"+volume, blocksLoad)
		}
		vm.awaitSteps()
		u.restartGateway = func(s *server) {
			for _, h := range r.hosts {
				if h.server == s {
					h.endGateway("TERM")
					h.startGatewayOf(program)
				}
			}
			r.m.awaitSteps()
			vm.awaitSteps()
		}
		(&shareTrial{shareRig: rig}).measure("the upgrade", faultPauseAim, u.upgradeSites)
		r.m.endLoad(file)
		r.m.endLoad(r.disk)
		r.must("blockrepl share set files --lease 10s")
		r.moveTo(r.hosts[0]) // the upgrade may have left the shares on either host
		r.takeOver(r.hosts[1], func() { r.moveTo(r.hosts[1]) })
		for _, volume := range vmDisks {
			r.must("blockrepl snapshot create %s@after", volume)
			wantExit(t, r.try("blockrepl volume remove %s --dry-run", volume), 3, "clients are attached")
			vm.awaitSteps()
			t.Logf("the VM's longest pause on %s: %v", volume, vm.loads(false)["/dev/"+volume].Longest)
			vm.endLoad("/dev/" + volume)
			u.exports[volume] = u.mustRead(u.first, volume)
		}
		u.activateAndCompare()
	})
}

// vmDisks are the guest's names of the disks of bootVM, and the names of their volumes.
var vmDisks = []string{"vda", "vdb"}

// bootVM boots a guest under QEMU, with the export names that the previous release's manual gives. One disk comes over TCP
// from another host, so QEMU must reconnect. The other disk is at the unix socket of a server that runs as under systemd,
// so the upgraded server inherits the connection.
func (r *shareRig) bootVM() *machine {
	local, remote := r.c.servers[0], r.c.servers[1]
	socket := &server{nbd: "unix:" + filepath.Join(r.c.dir, "nbd.sock")}
	tool(r.t, "sed", "-i", fmt.Sprintf(`s|^nbd = \[|&%q, |`, socket.nbd), local.conf)
	r.c.restartWithStore(local)
	r.awaitHealthy()
	var disks []string
	for i, s := range []*server{remote, socket} {
		r.must("blockrepl volume create %s 8MiB", vmDisks[i])
		disks = append(disks, "disk="+diskOptions(s, vmDisks[i]+"?client=guest&reconnects&token=1"))
	}
	vm := r.n.boot(r.c, guesttest.QEMU, "guest", disks...)
	r.machines = append(r.machines, vm)
	vm.run("modprobe virtio_blk")
	return vm
}

// TestSitesAreUpgradedWithDisksAndProjects is the same upgrade without shares, and so needs no guest kernel.
func TestSitesAreUpgradedWithDisksAndProjects(t *testing.T) {
	o := previousSetup(t)
	t.Setenv("BLOCKREPL_PROGRAM", program)
	guesttest.Isolate(t, func() {
		u := prepareWholeUpgrade(startRigServers(t, o), o)
		u.upgradeSites()
		u.activateAndCompare()
	})
}

// previousSetup describes servers of the previous release with two disks each.
func previousSetup(t *testing.T) setup {
	if os.Getenv("BLOCKREPL_CAMPAIGN") != "1" {
		t.Skip("it takes minutes; BLOCKREPL_CAMPAIGN=1 runs it")
	}
	need(t, "nbdcopy")
	disks := func(*server) (tables string) {
		for i := range 2 {
			tables += fmt.Sprintf("\n[[disk]]\nname = \"d%d\"\npath = %q\n", i, smallDisk(t, rigDiskMiB))
		}
		return tables
	}
	return setup{name: "e2e", program: releasedProgram(t, previousCommit), size: "8MiB", onDegraded: "majority", defaults: true, tables: disks}
}

// wholeUpgrade is a sitePair whose first site is a rig. Its archive is a directory, because the rig's servers have networks
// of their own.
type wholeUpgrade struct {
	*sitePair
	shares         []string
	restartGateway func(*server)
	// The previous release has reported these.
	projects    map[string]client.ProjectDetail
	definitions []client.Share
}

// prepareWholeUpgrade adds data, projects and a standby site, all with the previous release.
func prepareWholeUpgrade(r *rig, o setup, shares ...string) *wholeUpgrade {
	t := r.t
	o.name = "west"
	archive, key := "file://"+t.TempDir(), filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, fmt.Appendf(nil, "%064x\n", 7), 0o600); err != nil {
		t.Fatal(err)
	}
	u := &wholeUpgrade{
		sitePair: &sitePair{t: t, rng: newRand(t), first: r.c, standby: startCluster(t, o), exports: map[string][]byte{}},
		shares:   shares, restartGateway: func(*server) {},
	}
	for _, c := range u.sites() {
		u.must(c, "backup", "archive", "set", archive, "key="+key, "every=1s", "bases=1m")
	}
	u.must(u.first, "project", "create", "shop", "--volumes", "vol*", "--quota", "1GiB")
	// The bandwidth is lifted after the upgrade, and the standby site must follow that change.
	u.must(u.first, "project", "create", "office", "--volumes", "before,clone,files,vm1,vd*", "--quota", "1GiB", "--max-bandwidth", "2MiB")
	u.projects = map[string]client.ProjectDetail{"shop": u.project(u.first, "shop"), "office": u.project(u.first, "office")}
	u.definitions = u.definedShares()
	if len(u.definitions) != len(shares) {
		t.Fatalf("the previous release lists the shares %+v, want %v", u.definitions, shares)
	}
	u.history = newHistory(u.rng, killBlocks)
	u.startClient(u.first)
	u.addData("before")
	u.must(u.standby, "backup", "follow", archive, "--key", key)
	u.awaitStandbys()
	return u
}

func (u *wholeUpgrade) sites() []*cluster { return []*cluster{u.first, u.standby} }

// upgradeSites takes the manual's steps in their order. The clients never stop.
func (u *wholeUpgrade) upgradeSites() {
	for _, c := range u.sites() {
		for _, s := range c.servers {
			u.takeSnapshot(c.setup.name + "-" + s.id)
			u.install(c, s)
		}
	}
	u.takeSnapshot("after")
}

// install does what deploy/packages/postinst.sh does, and then waits as the manual says.
func (u *wholeUpgrade) install(c *cluster, s *server) {
	u.t.Logf("upgrading %s/%s", c.setup.name, s.id)
	awaitStatus := func(flags ...string) {
		c.awaitSlowly("the status of "+s.id+" is good", func() (bool, string) {
			out := s.command(append([]string{"status"}, flags...)...)
			return out.code == 0, out.String()
		})
	}
	awaitStatus("--ignore-archive")
	wantExit(u.t, cli(u.t, "check", "--restart", "--config", s.conf), 0)
	s.stop(syscall.SIGTERM)
	s.program = ""
	s.start()
	c.awaitDoor(s)
	u.restartGateway(s)
	awaitStatus()
	u.load.awaitWrites(u.first, 20, soon)
}

// takeSnapshot notes the content of a new snapshot of vol0, which must reach the standby whatever releases the servers run.
func (u *wholeUpgrade) takeSnapshot(name string) {
	u.must(u.first, "snapshot", "create", volumeName+"@"+name)
	export := snapshotExport(name)
	u.exports[export] = u.mustRead(u.first, export)
	u.awaitContent(u.standby, export, u.exports[export])
}

// activateAndCompare switches to the standby site, which must have all data, snapshots, projects and shares.
func (u *wholeUpgrade) activateAndCompare() {
	u.compareProjects(u.first)
	u.compareShares(u.definedShares())
	wantExit(u.t, u.first.ownCommand("volume", "create", "vol1", "1GiB"), 3, "quota")
	u.must(u.first, "project", "set", "office", "--max-bandwidth", "off")
	u.projects["office"] = u.project(u.first, "office")
	u.must(u.first, "volume", "clone", volumeName+"@before", "clone")
	u.exports["clone"] = u.exports[snapshotExport("before")]
	for _, share := range u.shares {
		u.must(u.first, "share", "stop", share, "--disconnect")
		u.exports[share] = u.mustRead(u.first, share)
	}
	u.awaitExports(u.first)
	u.awaitStandbys()
	for _, volume := range append([]string{volumeName}, u.shares...) {
		u.must(u.first, "volume", "scrub", volume)
		u.must(u.first, "backup", "verify", volume, "--read-data")
	}

	u.switchSites(u.first, u.standby)
	u.compareProjects(u.standby)
	u.compareShares(answerOf[client.ShareList](u.standby, "share", "list").Dormant)
	u.load.stop()
	u.first.finish()
	u.standby.finish()
}

func (u *wholeUpgrade) project(c *cluster, name string) client.ProjectDetail {
	return answerOf[client.ProjectDetail](c, "project", "show", name)
}

func (u *wholeUpgrade) compareProjects(c *cluster) {
	for name, want := range u.projects {
		got := u.project(c, name)
		if got.ID != want.ID || got.Quota != want.Quota || !slices.Equal(got.Patterns, want.Patterns) {
			u.t.Errorf("%s has the project %+v, want %+v", c.setup.name, got, want)
		}
	}
}

func (u *wholeUpgrade) definedShares() (shares []client.Share) {
	for _, status := range answerOf[client.ShareList](u.first, "share", "list").Shares {
		shares = append(shares, status.Share)
	}
	return shares
}

// compareShares compares what the clients of the shares depend on.
func (u *wholeUpgrade) compareShares(got []client.Share) {
	identities := func(shares []client.Share) map[string]string {
		byVolume := map[string]string{}
		for _, s := range shares {
			byVolume[s.Volume] = fmt.Sprintln(s.Kind, s.Address, s.Serial, s.Target, s.Allow, s.Initiators)
		}
		return byVolume
	}
	if !maps.Equal(identities(got), identities(u.definitions)) {
		u.t.Errorf("got the shares %+v, want %+v", got, u.definitions)
	}
}

// answerOf decodes what a command prints with --json.
func answerOf[T any](c *cluster, args ...string) (answer T) {
	c.t.Helper()
	if out := c.ownCommand(append(args, "--json")...); json.Unmarshal([]byte(out.stdout), &answer) != nil || out.code != 0 {
		c.t.Fatalf("%s: %v: %v", c.setup.name, args, out)
	}
	return answer
}

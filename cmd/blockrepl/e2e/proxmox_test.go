package e2e

import (
	"encoding/binary"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// pluginPeerTimeout keeps a loaded host from excluding servers, which a rename needs.
const pluginPeerTimeout = 4 * time.Second

// TestProxmoxPlugin runs the plugin on two nodes without copies, d and e, beside three servers.
func TestProxmoxPlugin(t *testing.T) {
	t.Parallel()
	c := startDoors(t, setup{onDegraded: "majority", doors: []string{"d", "e"}, peerTimeout: pluginPeerTimeout})
	runProxmoxTests(t, c)
}

// runProxmoxTests runs the plugin beside the first two doors of c.
func runProxmoxTests(t *testing.T, c *cluster) {
	for _, test := range []struct {
		name string
		run  func(d, e *pveNode)
	}{
		{"Disks", pveDisks}, {"Snapshots", pveSnapshots}, {"Templates", pveTemplates}, {"Fence", pveFence}, {"RunningVM", pveRunningVM},
	} {
		t.Run(test.name, func(t *testing.T) {
			defer c.report(c.t)
			c.report(t)
			test.run(startPVENode(t, c, c.doors[0]), startPVENode(t, c, c.doors[1]))
		})
	}
}

func adminOf(t *testing.T, s *server) *client.Client {
	a := client.New(client.Addr(s.admin))
	t.Cleanup(a.Close)
	return a
}

func wantSame(t *testing.T, what string, got, want any) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func pveDisks(d, e *pveNode) {
	t := d.t
	d.call("activate_storage", storageID, d.scfg)
	d.scfg["blockrepl-copies"], d.scfg["blockrepl-bookmarks"] = "2", "weekly:2"
	d.scfg["blockrepl-follow"], d.scfg["blockrepl-iops"] = "copy", "50000"
	d.scfg["blockrepl-options"] = "scrub_every=7d  iops=40k"
	disk := d.alloc(100, nil, 528) // an EFI disk, smaller than any volume
	state := d.alloc(100, "vm-100-state-a", 2048)
	wantSame(t, "disks on the other node", e.images(100), "br:vm-100-disk-0=1048576 br:vm-100-state-a=2097152")
	seen, _ := adminOf(t, d.server).Volumes(t.Context())
	if i := slices.IndexFunc(seen.Volumes, func(v client.VolumeLine) bool { return v.Name == "br."+disk }); i < 0 {
		t.Errorf("got the volumes %+v, want the disk", seen)
	} else if options := e.blockdev(disk)[3]; !strings.Contains(options, "id="+seen.Volumes[i].UUID) {
		t.Errorf("got %s, want an export with the volume's uuid", options)
	}
	wantSame(t, "disks of another VM", e.images(10), "")
	status, _ := e.try("status", storageID, e.scfg)
	if len(status) != 4 || status[2] != float64(3<<20) || status[1].(float64) <= 0 {
		t.Errorf("got total, free, used and active %v, want 3 MiB used", status)
	}
	if st, err := adminOf(t, d.server).ClusterStatus(t.Context(), ""); err != nil || !strings.Contains(fmt.Sprint(st.ClusterVolume("br."+disk).Roster), "witness") {
		t.Errorf("got %v, want two copies and a witness", err)
	}

	wantExit(t, d.server.command("volume", "set", "br."+disk, "keep=1GiB"), 0, "snapshots weekly:2", "follow copy", "iops 40000", "scrub_every 7d")
	for name, scratch := range map[string]bool{disk: false, state: true} {
		out := d.server.command("volume", "set", "br."+name, "keep=1GiB")
		wantSame(t, name+" is left out of the archive", strings.Contains(out.stdout, "backup no"), scratch)
	}

	d.io(disk, nil, "write -P 1 0 4k")
	e.call("volume_resize", e.scfg, storageID, disk, 4<<20, 0)
	for _, s := range d.c.servers { // one is the witness, which does not know the new size
		wantExit(t, s.command("volume", "list", "--name", "br."+disk), 0, "4 MiB")
	}
	wantSame(t, "new owner", e.call("rename_volume", e.scfg, storageID, disk, 101), "br:vm-101-disk-0")
	wantSame(t, "size", d.call("volume_size_info", d.scfg, storageID, "vm-101-disk-0"), float64(4<<20))
	d.io("vm-101-disk-0", nil, "read -P 1 0 4k")

	d.refuses("no running server has volume br.vm-100-disk-0", "activate_volume", storageID, d.scfg, disk)
	d.refuses("use raw", "alloc_image", storageID, d.scfg, 100, "qcow2", nil, 1024)
	d.refuses("must start with vm-100-", "alloc_image", storageID, d.scfg, 100, "raw", "vm-7-disk-0", 1024)
	d.refuses("not the name of a disk", "path", d.scfg, "vm-100-disk-0,x=y", storageID)
	d.refuses("more than 64 characters", "path", d.scfg, "vm-100-"+strings.Repeat("x", 60), storageID)
	d.refuses("br.vm-100-state-a", "alloc_image", storageID, d.scfg, 100, "raw", state, 1024)
	d.refuses("move the TPM state", "map_volume", storageID, d.scfg, state)
	stopped := maps.Clone(d.scfg)
	stopped["blockrepl-socket"], stopped["blockrepl-admin"] = d.dir+"/none", "unix:"+d.dir+"/none"
	d.refuses("no server listens", "activate_storage", storageID, stopped)
	d.refuses("no such file", "list_images", storageID, stopped)

	e.call("free_image", storageID, e.scfg, "vm-101-disk-0")
	e.call("free_image", storageID, e.scfg, state)
	list, err := adminOf(t, d.server).Volumes(t.Context())
	if err != nil || len(list.Volumes) != 1 || len(list.Removed) != 1 || !strings.HasPrefix(list.Removed[0].Name, "br.vm-101-disk-0~") {
		t.Errorf("got %+v, %v, want only the disk to be restorable", list, err)
	}
	d.alloc(100, state, 2048)
	wantExit(t, d.server.command("snapshot", "create", "br."+state+"@mine"), 0)
	d.call("free_image", storageID, d.scfg, state)
	if list, err = adminOf(t, d.server).Volumes(t.Context()); err != nil || len(list.Removed) != 2 {
		t.Errorf("got %+v, %v, want a scratch disk with a person's snapshot to be restorable too", list, err)
	}
}

func pveSnapshots(d, e *pveNode) {
	t := d.t
	system, log, unused := d.alloc(200, nil, 1024), d.alloc(200, nil, 1024), d.alloc(200, nil, 1024)
	prepare := func(name string) {
		d.call("configure", 200, map[string]any{"snapshots": map[string]any{name: map[string]any{"snapstate": "prepare",
			"scsi0": map[string]string{"file": "br:" + system}, "scsi1": map[string]string{"file": "br:" + log},
			"scsi2": map[string]string{"file": "other:" + unused}, "ide2": map[string]string{"file": "br:" + unused, "media": "cdrom"}}}})
	}
	d.io(log, nil, "write -P 1 0 4k")
	wantExit(t, d.server.command("snapshot", "create", "br."+system+"@pve-one"), 0) // left by a crash
	prepare("one")
	d.call("volume_snapshot", d.scfg, storageID, system, "one")
	d.io(log, nil, "write -P 2 0 4k") // after the instant of the first call
	d.call("volume_snapshot", d.scfg, storageID, log, "one")
	e.io(log, "one", "read -P 1 0 4k")
	wantSame(t, "snapshots of an unused disk", d.snapshots(unused), "")

	prepare("aborted")
	d.call("volume_snapshot", d.scfg, storageID, system, "aborted")
	d.call("volume_snapshot_delete", d.scfg, storageID, system, "aborted")

	e.call("volume_snapshot", e.scfg, storageID, log, "two")
	for _, to := range []struct{ name, read string }{{"one", "read -P 1 0 4k"}, {"two", "read -P 2 0 4k"}} {
		e.call("volume_rollback_is_possible", e.scfg, storageID, log, to.name)
		e.call("volume_snapshot_rollback", e.scfg, storageID, log, to.name)
		d.io(log, nil, to.read)
	}
	wantSame(t, "bookmarks", d.snapshots(log), "pve-one pve-two")
	for range 2 {
		e.call("volume_snapshot_delete", e.scfg, storageID, log, "one")
	}
	e.refuses("no running server has snapshot 'one'", "volume_rollback_is_possible", e.scfg, storageID, log, "one")
	for lost, want := range map[bool]string{true: "is lost", false: "no running server has"} {
		absent := map[string]any{"name": "pve-two", "servers": []string{}, "lost": lost}
		e.refuses(want, "with_snapshot", absent, "volume_rollback_is_possible", e.scfg, storageID, log, "two")
	}
}

func pveTemplates(d, e *pveNode) {
	t := d.t
	disk := d.alloc(300, nil, 1024)
	d.io(disk, nil, "write -P 3 0 4k")
	d.refuses("only a template", "clone_image", d.scfg, storageID, disk, 301)
	base := d.call("create_base", storageID, d.scfg, disk).(string)
	wantSame(t, "template", e.images(300), "br:base-300-disk-0=1048576")
	for vmid, how := range map[int]string{301: "locked", 305: "locked_and_late"} {
		clone := e.call(how, "clone_image", e.scfg, storageID, base, vmid).(string)
		e.io(clone, nil, "read -P 3 0 4k")
		wantSame(t, "snapshots of the template, "+how, d.snapshots(base), "")
	}

	// Proxmox waits 10 seconds for the storage's lock, so slow copies run outside it.
	slow := func(method string, args ...any) {
		t.Helper()
		r, failure := e.try("locked_and_slow", append([]any{method}, args...)...)
		if failure != "" || r[1].(float64) > 5 || r[2].(float64) <= 60 {
			t.Fatalf("%s: got the result, seconds under the lock and wait for it %v, %s", method, r, failure)
		}
		e.io(r[0].(string), nil, "read -P 3 0 4k")
	}
	slow("clone_image", e.scfg, storageID, base, 303)
	wantExit(t, d.server.command("snapshot", "create", "br."+base+"@clone-vm-304-disk-0"), 0)
	wantExit(t, d.server.command("volume", "create", "br.vm-304-disk-0.partial", "1MiB"), 0)
	slow("create_base", storageID, e.scfg, "vm-304-disk-0")

	// clone_image leaves this state when it times out.
	const late = "vm-302-disk-0"
	wantExit(t, d.server.command("snapshot", "create", "br."+base+"@clone-"+late), 0)
	wantExit(t, d.server.command("volume", "create", "br."+late+".partial", "1MiB"), 0)
	wantSame(t, "unfinished clone", d.images(302), "br:"+late+"=1048576")
	d.refuses("still being copied to "+late, "free_image", storageID, d.scfg, base, 1)
	e.call("activate_volume", storageID, e.scfg, late)
	d.call("free_image", storageID, d.scfg, base, 1)
	e.io(late, nil, "read -P 3 0 4k")
}

// pveFence starts a VM on node e while its old QEMU on node d may still reconnect.
func pveFence(d, e *pveNode) {
	disk := d.alloc(500, nil, 1024)
	start := func(n *pveNode) string {
		return n.call("qemu_blockdev_options", n.scfg, storageID, disk, "10.0", map[string]any{}).(map[string]any)["export"].(string)
	}
	boot := func(n *pveNode) *qemuClient { return startVM(n.t, n.server, start(n)) }
	wantSame(d.t, "a start of release 0.6.0 with a clock that is ahead", writesOnce(d.t, d.server, "br."+disk+"?client=pve-500&token=9000000000000000"), true)
	old := boot(d).writes(1)
	next := boot(e)
	old.writes(2)
	next.writes(3)
	old.isShutOut(d.server)

	reader, err := (&client.Opener{Client: "pve-500", ReadOnly: true}).Open(d.t.Context(), "br."+disk, client.Addr(d.server.nbd))
	if err != nil {
		d.t.Fatal(err)
	}
	defer reader.Close()
	wantExit(d.t, d.server.command("snapshot", "create", "br."+disk+"@one"), 0)
	wantExit(d.t, d.c.servers[0].command("snapshot", "rollback", "br."+disk+"@one", "--yes", "--disconnect"), 0) // only an admin may disconnect
	e.call("activate_volume", storageID, e.scfg, disk)
	e.io(disk, nil, "write 0 4k")
	next.isShutOut(e.server)
}

// pveRunningVM takes one writing guest through migrations with -drive and -blockdev, a resize, a restart of its
// node's server, the master's death and a migration back. No write may fail or be missing.
func pveRunningVM(d, e *pveNode) {
	const vmid, size = 400, 256 << 20
	t, c := d.t, d.c
	disk := d.alloc(vmid, nil, size>>10)
	volume, boot := "br."+disk, filepath.Join(d.dir, "boot")
	if err := os.WriteFile(boot, bootSector, 0o600); err != nil {
		t.Fatal(err)
	}
	d.io(disk, nil, "write -s "+boot+" 0 512")
	quit, writes := d.startVM(vmid, d.drive(disk)...), 0
	migrate := func(from, to *pveNode, args []string) {
		t.Helper()
		channel := "unix:" + filepath.Join(to.dir, "migration")
		quitTarget := to.startVM(vmid, append(args, "-incoming", channel)...)
		writes += from.awaitWrites(vmid)
		from.call("qmp", vmid, "migrate", map[string]string{"uri": channel})
		from.awaitQMP(vmid, "query-status", "postmigrate")
		to.awaitWrites(vmid)
		quit()
		quit = quitTarget
	}
	d.refuses("shut it down", "volume_resize", d.scfg, storageID, disk, 2*size, 1)
	wantExit(t, cli(t, "check", "--restart", "--config", d.server.conf), 3, "pve-400 on "+volume)
	migrate(d, e, e.drive(disk))
	migrate(e, d, d.blockdev(disk))
	d, e = e, d

	e.call("volume_resize", e.scfg, storageID, disk, 2*size, 1)
	e.call("qmp", vmid, "block_resize", map[string]any{"node-name": "disk", "size": 2 * size})
	e.awaitQMP(vmid, "query-block", fmt.Sprint("virtual-size:", float64(2*size)))
	e.awaitWrites(vmid)

	e.server.kill()
	e.server.start()
	e.awaitWrites(vmid)
	st, err := adminOf(t, d.server).ClusterStatus(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	c.server(st.ClusterVolume(volume).Master).kill()
	migrate(e, d, d.blockdev(disk))
	writes += d.awaitWrites(vmid)
	quit()
	d.scfg["blockrepl-copies"] = "1" // the directory knows the disks of the dead server
	if another := d.alloc(vmid, nil, 1024); another == disk {
		t.Errorf("a new disk has the name %s too", disk)
	}

	image, err := (&client.Opener{ReadOnly: true}).Open(t.Context(), volume, client.Addr(e.server.nbd))
	if err != nil {
		t.Fatal(err)
	}
	defer image.Close()
	checkBootCopies(t, image, writes)
}

// checkBootCopies checks that the guest's sectors have no gap, and number at least least.
func checkBootCopies(t *testing.T, image *client.Disk, least int) {
	t.Helper()
	chunk, last := make([]byte, 1<<20), 0
	for off, found := 0, true; found; off += len(chunk) {
		if _, err := image.ReadAt(chunk, int64(off)); err != nil {
			t.Fatal(err)
		}
		found = false
		for i := 0; i < len(chunk); i += 512 {
			if number := int(binary.LittleEndian.Uint32(chunk[i+bootCounter:])); number != 0 {
				if last, found = last+1, true; number != last || number != (off+i)/512 {
					t.Fatalf("sector %d holds number %d, want %d", (off+i)/512, number, last)
				}
			}
		}
	}
	if last < least {
		t.Errorf("the disk has %d of the guest's sectors, want at least %d", last, least)
	}
}

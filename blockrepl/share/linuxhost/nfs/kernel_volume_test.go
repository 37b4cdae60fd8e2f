package nfs

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestKernelFormatsOnlyZeroes(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		for _, tt := range []struct{ content, want string }{
			{"echo data | dd of=$device bs=1M seek=9 conv=fsync", "holds data"},
			{"mkswap $device", "holds data"},
			{"mkfs.ext2 $device", "no journal"},
		} {
			s := r.newShare(16)
			before := r.Shell("device=%s; (%s) >/dev/null 2>&1; cksum <$device", s.request.Device, tt.content)
			s.refuses(tt.want)
			if r.Shell("cksum <%s", s.request.Device) != before {
				r.Errorf("the refusal has changed the volume after %s", tt.content)
			}
		}
		r.newShare(4).refuses("too small")

		// This mkfs writes, and dies before the superblock.
		s := r.newShare(64)
		r.must(os.Mkdir("/run/bin", 0o755))
		script := fmt.Sprintf("#!/bin/sh\necho half | dd of=%s bs=1M seek=1 conv=fsync; kill -9 $$\n", s.request.Device)
		r.must(os.WriteFile("/run/bin/mkfs.ext4", []byte(script), 0o755))
		r.Setenv("PATH", "/run/bin:"+os.Getenv("PATH"))
		s.refuses("killed")
		r.must(os.Remove("/run/bin/mkfs.ext4"))
		s.serve()
		r.must(os.WriteFile(s.dir().volume()+"/file", []byte("kept"), 0o644))
		s.leave()

		r.Shell("debugfs -w -R 'ssv state 2' %s", s.request.Device) // the kernel has met an error
		s.serve()
		r.holds(s.dir().volume()+"/file", []byte("kept"))
		s.leave()
		if found, err := readSuperblock(s.request.Device); err != nil || found.hasErrors {
			r.Errorf("the file system was not repaired: %v", err)
		}

		r.Shell("dd if=/dev/zero of=%s bs=4096 count=1 conv=fsync", s.request.Device)
		s.refuses("holds data")
	})
}

func TestKernelGrowsTrimsAndServesClonesSideBySide(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		client := r.newClient(11)
		for fileSystem, sizeMiB := range map[string]int{"ext4": 64, "xfs": 300} {
			s := r.newShare(sizeMiB)
			s.request.Share.FileSystem = fileSystem
			s.serve()
			a := client.mount(s)
			resize := func(sizeMiB int) { r.Shell("truncate -s %dM %s; losetup -c %s", sizeMiB, s.image, s.request.Device) }
			hasGrown := func(sizeMiB int64) {
				r.eventually(fileSystem+" has grown", func() bool {
					var stat unix.Statfs_t
					r.must(unix.Statfs(a, &stat))
					return int64(stat.Blocks)*stat.Bsize > sizeMiB<<20
				})
			}
			resize(600)
			r.must(s.export.Update(r.Context(), s.request.Share))
			hasGrown(500)
			r.must(os.WriteFile(a+"/file", []byte("source"), 0o644))
			s.leave()

			clone := r.newShare(600)
			r.Shell("cp --sparse=always %s %s; losetup -c %s", s.image, clone.image, clone.request.Device)
			resize(900)
			s.serve()
			hasGrown(800)
			clone.serve()
			if clone.inGrace() {
				r.Error("a clone waits for its source's clients")
			}
			b := client.mount(clone)
			r.holds(b+"/file", []byte("source"))
			r.must(os.WriteFile(b+"/file", []byte("clone"), 0o644))
			r.holds(a+"/file", []byte("source"))

			allocated := func() int64 {
				r.must(syncFileSystem(s.dir().volume()))
				var stat unix.Stat_t
				r.must(unix.Stat(s.image, &stat))
				return stat.Blocks * 512
			}
			r.must(os.WriteFile(s.dir().volume()+"/large", make([]byte, 16<<20), 0o644))
			before := allocated()
			r.must(os.Remove(a + "/large"))
			r.eventually(fileSystem+" has given space back", func() bool { return allocated() < before-8<<20 })
			for _, mount := range []string{a, b} {
				r.must(unix.Unmount(mount, 0))
			}
			s.leave()
			clone.leave()
			r.Shell("truncate -s 0 %s %s", s.image, clone.image) // they take the guest's memory
		}
	})
}

func TestKernelFailedDeviceIsNoticedAndStallsNoOtherShare(t *testing.T) {
	guesttest.Campaign(t)
	onBothKernels(t, guesttest.QEMUOld, func(r *rig) { // ext4 of Debian's 6.1 hides that it has become read-only
		r.Shell("modprobe dm-mod")
		other := r.newShare(64)
		for i, fileSystem := range []string{"ext4", "xfs"} {
			s := r.newShare(300)
			s.request.Share.FileSystem = fileSystem
			r.Shell("dmsetup --noudevsync create %s --table '0 614400 linear %s 0'; dmsetup mknodes", fileSystem, s.request.Device)
			s.request.Device = "/dev/mapper/" + fileSystem
			kill := func() {
				r.Shell("dmsetup --noudevsync wipe_table --force --nolockfs %s", fileSystem)
			}
			s.serve()
			a := r.newClient(11 + i).mount(s)
			r.must(os.Mkdir(a+"/before", 0o755))

			r.Shell("dmsetup --noudevsync suspend --nolockfs %s", fileSystem)
			stuck := exec.Command("mkdir", a+"/stuck")
			r.must(stuck.Start())
			r.eventually("nfsd waits for the device", func() bool {
				return r.Shell("grep -l '(nfsd) D' /proc/[0-9]*/stat 2>/dev/null || true") != ""
			})
			s.setAddress(netlink.AddrDel)
			ctx, cancel := context.WithTimeout(r.Context(), time.Second)
			if err := r.kind.Withdraw(ctx, s.request.Share.Serial, s.request.Dir); err != context.DeadlineExceeded {
				r.Errorf("Withdraw while the device hangs: got %v", err)
			}
			cancel()
			other.serve()
			other.leave()
			kill()
			s.withdraw()
			r.eventually("the device is free", s.isDeviceFree)
			r.must(stuck.Process.Kill())

			r.Shell("dmsetup load %s --table \"0 614400 linear $(losetup -nO NAME -j %s) 0\"; dmsetup --noudevsync resume %[1]s", fileSystem, s.image)
			s.start()
			r.must(s.export.(*server).volume.check())
			kill()
			// The sync aborts the journal. ext4 of Linux 6.1 notices that only at the next change.
			r.Shell("cd '%s'; chmod 755 . || true; sync -f . || true; chmod 777 . || true", s.dir().volume())
			r.eventually("Check fails", func() bool { return s.export.Check() != nil })
			r.Log(s.export.Check())
			s.withdraw()
			r.Shell("truncate -s 0 %s", s.image)
		}

		// The errors of earlier mounts are no failure.
		r.Shell("debugfs -w -R 'ssv error_count 3' %s", other.request.Device)
		other.serve()
		volume := other.export.(*server).volume
		if err := volume.check(); err != nil || volume.errorsAtMount != 3 {
			r.Errorf("with %d errors of earlier mounts, want 3: %v", volume.errorsAtMount, err)
		}

		r.must(writeValue(other.dir().nfsd("threads"), "0"))
		r.eventually("Check misses nfsd", func() bool { return other.export.Check() != nil })
		user := r.open(other.dir().volume() + "/held by a program of the host")
		defer user.Close()
		other.withdraw()
	})
}

const requestVariable = "BLOCKREPL_TEST_NFS_REQUEST"

// stuckState never finishes storing a client.
type stuckState struct{}

func (stuckState) Load(context.Context) ([]byte, error) { return nil, nil }

func (stuckState) Store(ctx context.Context, _ []byte) error {
	fmt.Println("storing")
	<-ctx.Done()
	return ctx.Err()
}

// playGateway is the process that startElsewhere starts.
func playGateway(text string) {
	request := export.Request{State: stuckState{}}
	if err := json.Unmarshal([]byte(text), &[]any{&request.Share, &request.Device, &request.Dir}); err != nil {
		panic(err)
	}
	fmt.Println("starting")
	if _, err := New(slog.Default()).Start(context.Background(), request); err != nil {
		panic(err)
	}
	fmt.Println("started")
	_, _ = os.Stdin.Read(make([]byte, 1))
}

// startElsewhere calls Start in a new process, after the words of a command that runs it.
func (s *testShare) startElsewhere(words ...string) (await func(line string), kill func()) {
	request, err := json.Marshal([]any{s.request.Share, s.request.Device, s.request.Dir})
	s.must(err)
	self, err := os.Executable()
	s.must(err)
	words = append(words, self)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Env = append(os.Environ(), requestVariable+"="+string(request))
	cmd.Stderr = os.Stderr
	_, err = cmd.StdinPipe()
	s.must(err)
	output, err := cmd.StdoutPipe()
	s.must(err)
	s.must(cmd.Start())
	lines := bufio.NewScanner(output)
	await = func(line string) {
		s.Helper()
		if !lines.Scan() || lines.Text() != line {
			s.Fatalf("the gateway says %q, want %q", lines.Text(), line)
		}
	}
	kill = func() {
		s.must(cmd.Process.Kill())
		_ = cmd.Wait() // it reports the signal
	}
	return await, kill
}

func TestKernelWithdrawsWhatAKilledGatewayHasLeft(t *testing.T) {
	guesttest.Campaign(t)
	onBothKernels(t, guesttest.QEMU, func(r *rig) {
		rpcbindWasAsked := r.listenAsRpcbind()
		s := r.newShare(64)
		s.serve()
		s.leave()
		nothingIsLeft := func() bool {
			left := r.Shell("grep -l '(nfsd)' /proc/[0-9]*/stat 2>/dev/null || true")
			return left == "" && s.isDeviceFree()
		}
		for _, step := range []string{"device", "volume/lost+found", "netns", "pipefs", "nfsd/threads", "pipefs/nfsd/cld"} {
			await, kill := s.startElsewhere()
			await("starting")
			r.eventually(step+" exists", func() bool {
				_, err := os.Lstat(filepath.Join(s.request.Dir, step))
				return err == nil
			})
			kill()
			s.withdraw()
			if !nothingIsLeft() {
				r.Fatalf("something is left after a kill at %s", step)
			}
		}

		// The gateway dies just before or after it has configured nfsd. The kills above hit these moments only by chance.
		// On Linux 6.12, Withdraw once failed every time if nfsd was not configured.
		for _, configured := range []bool{false, true} {
			network, err := makeNetwork(s.dir(), s.request.Share.Address.Addr())
			r.must(err)
			network.close()
			r.must(mountControlFiles(s.dir()))
			if configured {
				r.must(configureNfsd(s.dir(), netip.AddrPortFrom(s.request.Share.Address.Addr(), port), 2*testLease))
			}
			s.withdraw()
		}
		if rpcbindWasAsked() {
			r.Error("nfsd has connected to the host's rpcbind")
		}

		// The gateway dies while nfsd waits for it to store a client.
		await, kill := s.startElsewhere()
		await("starting")
		await("started")
		s.setAddress(netlink.AddrAdd)
		client := r.newClient(11)
		go client.tryMount(s, "vers=4.2") // it hangs until the guest ends
		await("storing")
		kill()
		s.setAddress(netlink.AddrDel)
		s.withdraw()
		if !nothingIsLeft() {
			r.Fatal("something is left after a kill during an upcall")
		}

		// A container's mounts end with it.
		await, kill = s.startElsewhere(strings.Fields("unshare --mount --propagation private")...)
		await("starting")
		await("started")
		kill()
		r.eventually("the kernel has ended the export", nothingIsLeft)
		s.withdraw()
	})
}

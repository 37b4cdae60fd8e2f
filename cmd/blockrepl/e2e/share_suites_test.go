package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// fileSuite is a program of others that exercises its working directory, and checks the results.
type fileSuite struct {
	name, command string
	// renames is set if the suite renames or removes files. Any NFS server may run such a request twice after a crash.
	renames bool
}

const verifyingFio = "fio --name=verify --rw=randwrite --bsrange=4k-128k --size=8M --fsync=32 --randrepeat=0 --verify=crc32c --verify_fatal=1 --verify_state_save=0"

// removeAll takes the place of a suite's own clean-up. Linux's NFS client renames an open file that is unlinked to .nfs*, and
// removes that name in the background after the last close. A restart of a plain nfsd can delay or lose that removal too, and
// the suite's clean-up then finds a directory not empty, or a name gone.
const removeAll = `while find . -ignore_readdir_race -name '.nfs*' -print -exec rm -f {} + | grep .; do sleep 0.2; done && rm -r ./*`

var fileSuites = []fileSuite{
	{name: "fio-buffered", command: verifyingFio + " --ioengine=psync"},
	{name: "fio-mapped", command: verifyingFio + " --ioengine=mmap"},
	{name: "dbench", renames: true, command: "dbench --skip-cleanup -c $SUITES/usr/share/dbench/client.txt -D . -t 10 1 && " + removeAll},
	// stress-ng ends by counts, because the signal of its timeout fails an open that is waiting out a grace period.
	{name: "stress-ng-data", renames: true, command: "stress-ng --temp-path . --verify --keep-files --hdd 1 --hdd-bytes 4M --hdd-ops 256 " +
		"--seek 1 --seek-size 4M --seek-ops 200 --fallocate 1 --fallocate-bytes 4M --fallocate-ops 2 --flock 1 --flock-ops 50 && " + removeAll},
	{name: "stress-ng-names", renames: true, command: "stress-ng --temp-path . --verify --rename 1 --rename-ops 100 --dentry 1 --dentries 64 --dentry-ops 128"},
}

// suiteComplaint matches the wrong results that dbench and stress-ng print without failing.
var suiteComplaint = regexp.MustCompile(`(?m)^(\[\d+\] |stress-ng: (fail|error):).*`)

// TestSharePassesForeignSuitesLikePlainNfsd runs the suites on a plain nfsd, and then on a share while that changes hands.
func TestSharePassesForeignSuitesLikePlainNfsd(t *testing.T) {
	need(t, "fio")
	inShareRig(t, "new", setup{}, func(rig *shareRig) {
		r := &shareTrial{shareRig: rig, shares: []string{"files"}}
		r.m = r.bootClient(1)
		plain := r.bootClient(2)
		plain.plainNFS()
		r.m.run("mkdir /fs/plain; mount -t nfs -o vers=4.2,hard 10.0.0.12:/ /fs/plain")
		usual := r.m.runSuites(fileSuites, "/fs/plain", func() {})
		t.Logf("the complaints on a plain nfsd: %q", usual)
		r.m.run("umount /fs/plain")
		plain.powerOff()

		r.startGateways(2)
		r.admin = r.c.servers[2] // which has no gateway, and so stays up
		dir := r.useNFS(fmt.Sprint(comparedBytes))
		for _, f := range r.faults() {
			if !f.planned && !strings.HasPrefix(f.name, "HostIsKilled") && f.name != "ClientsAreFiltered" {
				continue
			}
			r.step(f.name, func() {
				suites := slices.DeleteFunc(slices.Clone(fileSuites), func(s fileSuite) bool { return s.renames && !f.planned })
				for _, complaint := range r.m.runSuites(suites, dir, func() { r.displaceHolder(f) }) {
					if !slices.Contains(usual, complaint) {
						r.t.Errorf("only on the share: %s", complaint)
					}
				}
			})
		}
		r.remove("umount " + dir)
		tool(t, "e2fsck", "-fn", r.admin.imageOf("files"))
	})
}

// displaceHolder lets a fault befall the gateway of the only share, and ends the fault when the share has moved.
func (r *shareTrial) displaceHolder(f shareFault) {
	share := r.shares[0]
	h := r.holder(share)
	master := r.admin
	if f.withMaster {
		master = h.server
	}
	if v, err := r.admin.volumeNamed(share); err != nil || v.Master != master.id {
		r.c.promoteVolume(master, share)
	}
	r.awaitHealthy()
	f.begin(h)
	r.awaitShare(share, "another gateway serves its client", func(s *client.ShareStatus) bool { return s.Gateway != h.name && len(s.Clients) > 0 })
	f.end(h)
	r.awaitHealthy()
}

// runSuites repeats the suites side by side. Each passes once before act begins, and runs until act has ended. runSuites
// returns the complaints of the suites and of the kernel, without their numbers.
func (m *machine) runSuites(suites []fileSuite, dir string, act func()) []string {
	m.t.Helper()
	m.run("rm -rf /run/suites; mkdir /run/suites; dmesg --clear")
	for _, s := range suites {
		m.run(`SUITES=%[1]s; export PATH=$PATH:$SUITES/usr/bin LD_LIBRARY_PATH=$SUITES/usr/lib/x86_64-linux-gnu
			at=/run/suites/%[2]s; mkdir -p %[3]s/%[2]s && cd %[3]s/%[2]s || exit
			(status=0; until [ $status != 0 ] || [ -e /run/suites/stop ]; do %[4]s; status=$?; : >$at.ran; done
				cd /; echo $status >$at.status) >$at.log 2>&1 &`, kernelDir(m.t, "suites"), s.name, dir, s.command)
	}
	for _, s := range suites {
		m.run("until [ -e /run/suites/%s.ran ]; do sleep 0.2; done", s.name)
	}
	act()
	m.run(": >/run/suites/stop")
	var complaints []string
	for _, s := range suites {
		status := m.run("until [ -s /run/suites/%[1]s.status ]; do sleep 0.2; done; cat /run/suites/%[1]s.status", s.name)
		log := m.run("cat /run/suites/%s.log", s.name)
		if status != "0\n" {
			m.t.Fatalf("%s in %s has ended with %s%s", s.name, dir, status, log[max(0, len(log)-4000):])
		}
		complaints = append(complaints, suiteComplaint.FindAllString(log, -1)...)
	}
	// Linux logs a request for a lock that was running during a takeover as a lost lock. A real loss fails the suite's I/O.
	complaints = append(complaints, clientComplaint.FindAllString(m.run("dmesg --notime | sed '/lost [0-9]* locks/d'"), -1)...)
	numbers := regexp.MustCompile(`\d+`)
	for i := range complaints {
		complaints[i] = numbers.ReplaceAllString(complaints[i], "N")
	}
	slices.Sort(complaints)
	return slices.Compact(complaints)
}

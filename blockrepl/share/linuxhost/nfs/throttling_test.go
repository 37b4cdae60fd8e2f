package nfs

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

func TestHostIsAtItsDirtyLimitOnlyNearTheThreshold(t *testing.T) {
	vmstat := func(dirty, writeback int) string {
		return fmt.Sprintf("nr_dirty %d\nnr_writeback %d\nnr_writeback_temp 900\nnr_dirty_threshold 3200\nnr_dirty_background_threshold 1600\n", dirty, writeback)
	}
	for text, want := range map[string]bool{
		vmstat(0, 0): false, vmstat(2500, 300): false, vmstat(99, 3000): false, vmstat(100, 3000): true, vmstat(3300, 0): true, "": false,
	} {
		if got := isAtDirtyLimit(text); got != want {
			t.Errorf("%q: got %t, want %t", text, got, want)
		}
	}
}

func TestThrottlingLastsOnlyWhileWritesTrickleAtTheLimit(t *testing.T) {
	// In a sample, the host is below its limit (.), or at the limit with a busy device (b), a trickle (t) or no writes (n).
	for samples, want := range map[string]bool{
		".tttt": false, ".ttttt": true, ".ttbntttb": true, ".bbbbbbbb": false, ".nnnnnnnn": false, ".tttt.tttt": false, ".tttttttt.": false,
	} {
		var seen throttling
		sectors := 0
		for _, sample := range samples {
			if sample != 'n' {
				sectors += 8
			}
			seen.sample(sample != '.', fmt.Sprint("1 0 8 0 1 0 ", sectors, " 0 0"), sample == 'b')
		}
		if seen.lasts() != want {
			t.Errorf("%s: got %t, want %t", samples, seen.lasts(), want)
		}
	}
}

func TestThrottledShareIsAnObstacleForItsHolder(t *testing.T) {
	var share gateway.Share
	share.Serial = strings.Repeat("a", 32)
	held := new(server)
	held.throttled.Store(true)
	k := &kind{servers: map[string]*server{share.Serial: held}}
	if err := k.Check(share); !errors.Is(err, errThrottled) {
		t.Errorf("got %v, want %v", err, errThrottled)
	}
	if k.isThrottled(strings.Repeat("b", 32)) {
		t.Error("a share that the host does not hold is throttled too")
	}
}

// Bug: the dirty pages of a client on the gateway's own host stopped nfsd, which had to clean them, so all clients hung.
func TestKernelClientOnTheSameHostCannotStopNfsd(t *testing.T) {
	onKernel(t, (*rig).floodFromOwnHost)
}

func TestKernelClientOnTheSameHostCannotStopNfsdOnDebian(t *testing.T) {
	guesttest.Campaign(t)
	for _, name := range []string{guesttest.QEMU, guesttest.QEMUOld} {
		t.Run(name, func(t *testing.T) { onGivenKernel(t, guesttest.Kernel{Name: name}, (*rig).floodFromOwnHost) })
	}
}

// floodFromOwnHost writes several times the host's limit of dirty pages, to a share with a port and to one with an address.
func (r *rig) floodFromOwnHost() {
	r.must(writeValue("/proc/sys/vm/dirty_bytes", fmt.Sprint(8<<20)))
	relayed := r.newShare(64)
	relayed.request.Share.Address = netip.Prefix{}
	relayed.request.Link = ""
	relayed.serve()
	path, err := testClient{rig: r, name: "relay", namespace: relayed.export.Listener().Namespace}.tryMount(relayed, "vers=4.2,noresvport")
	r.must(err)
	written := r.flood(path)
	r.eventually("the relayed writes have ended", func() bool { return len(written) > 0 })
	r.must(<-written)

	s := r.newShare(64)
	settings := fmt.Sprintf("grep -r --include='*_ratio*' --include='*_limit' . /sys/block/%s/bdi/", filepath.Base(s.request.Device))
	before := r.Shell("%s", settings)
	s.serve()
	written = r.flood(r.newClient(11).mount(s))
	if strings.Contains(before, ownLimit.name) {
		r.eventually("the writes have ended", func() bool { return len(written) > 0 })
		r.must(<-written)
		r.must(s.kind.Check(s.request.Share))
	} else {
		r.eventually("the writes have ended, or the gateway has an obstacle", func() bool {
			return len(written) > 0 || errors.Is(s.kind.Check(s.request.Share), errThrottled)
		})
		r.must(writeValue("/proc/sys/vm/dirty_bytes", fmt.Sprint(256<<20)))
		r.must(<-written)
		r.eventually("the obstacle has ended", func() bool { return s.kind.Check(s.request.Share) == nil })
	}
	s.leave()
	if after := r.Shell("%s", settings); after != before {
		r.Errorf("the device's settings were\n%s\nand are now\n%s", before, after)
	}
}

// flood writes and syncs many files at once. It opens them all first, because an open would wait behind the first writes.
func (r *rig) flood(dir string) (written chan error) {
	var files []*os.File
	for i := range 32 {
		files = append(files, r.open(fmt.Sprint(dir, "/part", i)))
	}
	results := make(chan error, len(files))
	data := make([]byte, 1<<20)
	for _, f := range files {
		go func() {
			_, err := f.Write(data)
			results <- errors.Join(err, f.Sync(), f.Close())
		}()
	}
	written = make(chan error, 1)
	go func() {
		var err error
		for range files {
			err = errors.Join(err, <-results)
		}
		written <- err
	}()
	return written
}

package nfs

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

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
	relayed.serve()
	path, err := testClient{rig: r, name: "relay", namespace: relayed.export.Listener().Namespace}.tryMount(relayed, "vers=4.2,noresvport")
	r.must(err)
	written := r.flood(path)
	r.eventually("the relayed writes have ended", func() bool { return len(written) > 0 })
	r.must(<-written)

	s := r.newShare(64)
	s.serve()
	written = r.flood(r.newClient(11).mount(s))
	r.eventually("the writes have ended", func() bool { return len(written) > 0 })
	r.must(<-written)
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

package nfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// withdraw removes whatever is mounted in dir. s is nil if an earlier process made it. Each step tolerates that its object
// was never made, or is gone already.
func withdraw(log *slog.Logger, dir shareDir, s *server) error {
	cutOff(s) // No client may hear the grants, refusals and errors that follow.
	if s != nil {
		// List the clients before stop, because stop answers a removal that the export has held back (expiry.go). nfsd then
		// frees that client's locks before it unlists the client, so the ledger would forget a client that must reclaim.
		withoutState := namesWithoutState(dir)
		s.stop()
		s.answering.Wait()
		s.forgetClients(withoutState)
	}
	stopAnswering := answerLastUpcalls(log, dir)
	// nfsd stops under a mutex that all shares need, so any waiting for the device must be done before that.
	settleVolume(dir)
	if s != nil {
		s.watching.Wait()
	}
	err := stopThreads(dir)
	stopAnswering()
	if err != nil {
		return err
	}
	if s != nil {
		s.closeFiles()
	}
	return removeMounts(log, dir)
}

// cutOff ends the connections of a share with an address. Package linuxhost ends those of a share with a port. The relay
// of an earlier process has ended with that process.
func cutOff(s *server) {
	if s != nil {
		s.relay.Load().close()
	}
}

// forgetClients spares the next gateway the wait for idle clients that have nothing to reclaim.
func (s *server) forgetClients(withoutState map[string]bool) {
	if s.ledger == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), lastStoreTimeMax)
	defer cancel()
	if err := s.ledger.forget(ctx, withoutState); err != nil {
		s.log.Debug("the list of clients stays as it is", "err", err) // as is normal if the volume is lost
	}
}

func (s *server) closeFiles() {
	if s.access != nil {
		s.access.close()
	}
	if s.network != nil {
		s.network.close()
	}
	if s.volume != nil {
		s.volume.root.Close()
	}
}

// answerLastUpcalls frees the threads of nfsd that wait for an answer, because nfsd cannot stop before. It refuses every
// client, and records nothing. The function that it returns ends the answering.
func answerLastUpcalls(log *slog.Logger, dir shareDir) (stop func()) {
	if !isMountPoint(dir.nfsd()) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var answering sync.WaitGroup
	for _, answer := range []func() error{
		func() error {
			return track(ctx, dir, func(upcall) ([][]byte, error) { return nil, nil }, func(error) {})
		},
		func() error { return refuseAll(ctx, dir) },
	} {
		answering.Go(func() {
			if err := answer(); err != nil {
				log.Warn("nfsd may be slow to stop", "err", err)
			}
		})
	}
	return func() {
		cancel()
		answering.Wait()
	}
}

func removeMounts(log *slog.Logger, dir shareDir) error {
	nfsdMutex.Lock() // unmounting the control files takes the kernel's mutex
	err := removeMount(dir.nfsd(), unix.MNT_DETACH)
	nfsdMutex.Unlock()
	if err != nil {
		return err
	}
	for _, path := range []string{dir.pipes(), dir.namespace()} {
		if err := removeMount(path, unix.MNT_DETACH); err != nil {
			return err
		}
	}
	if err := unmountVolume(log, dir); err != nil {
		return err
	}
	return removeFile(dir.device())
}

// unmountVolume does not let a program of this host that uses the mount keep the share from moving.
func unmountVolume(log *slog.Logger, dir shareDir) error {
	for began := time.Now(); time.Since(began) < busyTimeMax; time.Sleep(retryInterval) {
		if err := removeMount(dir.volume(), 0); !errors.Is(err, unix.EBUSY) {
			return err
		}
	}
	log.Warn("a program of this host uses the share's file system, and will get errors", "path", dir.volume())
	if err := shutDown(dir.volume(), shutDownAfterSync); err != nil {
		return err
	}
	return removeMount(dir.volume(), unix.MNT_DETACH)
}

// removeMount also removes the mount point, because that ends the copies of the mount in other mount namespaces.
func removeMount(path string, flags int) error {
	err := unix.Unmount(path, flags|unix.UMOUNT_NOFOLLOW)
	if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	return removeFile(path)
}

func removeFile(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

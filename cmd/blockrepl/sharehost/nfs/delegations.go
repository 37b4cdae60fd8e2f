package nfs

import (
	"fmt"
	"os"
	"strings"
)

// A client that has the delegation of a file keeps its locks on that file to itself. Linux does not bring such locks safely
// through a restart of the server, and every takeover is one:
//
//   - If the next nfsd does not grant the delegation again, as after a recent recall on its host, the client does not reclaim
//     the locks. It reports no error, and another client gets the same locks.
//   - nfsd grants a delegation to the first client that reclaims an open file, even if another client has that file open
//     too. The first client cannot return the delegation during the grace period, so the second cannot reclaim.
//
// So shares grant no delegations. nfsd has no setting for that, but it needs a file lease for each delegation.

// leasesSetting applies to the whole host. It stays off after the last share has left, because another process may be a
// gateway too.
const leasesSetting = "/proc/sys/fs/leases-enable"

// forbidDelegations turns the host's file leases off, unless they are off.
func (s *server) forbidDelegations() error {
	if value, err := os.ReadFile(leasesSetting); err == nil && strings.TrimSpace(string(value)) == "0" {
		return nil
	}
	if err := writeValue(leasesSetting, "0"); err != nil {
		return fmt.Errorf("turn NFS delegations off, with which a takeover loses locks: %w; run `sysctl fs.leases-enable=0` on this host", err)
	}
	s.log.Info("set fs.leases-enable=0 on this host, because a takeover would lose the locks under NFS delegations")
	return nil
}

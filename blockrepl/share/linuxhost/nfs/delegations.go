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
//   - nfsd grants a delegation to the first client that reclaims an open file, even if another client has yet to reclaim
//     that file. The first client cannot return the delegation during the grace period, so the second cannot reclaim.
//
// So shares grant no delegations. nfsd has no setting for that, but it needs a file lease for each delegation.

// leasesSetting applies to the whole host. It stays off after the last share has left, because another process may be a
// gateway too.
const leasesSetting = "/proc/sys/fs/leases-enable"

// forbidDelegations turns the host's file leases off, and reports whether they were on.
func forbidDelegations() (wereAllowed bool, err error) {
	if value, err := os.ReadFile(leasesSetting); err == nil && strings.TrimSpace(string(value)) == "0" {
		return false, nil
	}
	if err := writeValue(leasesSetting, "0"); err != nil {
		return true, fmt.Errorf("cannot turn NFS delegations off: %w; set fs.leases-enable=0 in this host's /etc/sysctl.d, and run `sysctl --system`", err)
	}
	return true, nil
}

// keepDelegationsOff undoes another program's change of the setting. That recalls no delegation, so it warns.
func (s *server) keepDelegationsOff() error {
	wereAllowed, err := forbidDelegations()
	if wereAllowed && err == nil {
		s.log.Warn("something has set fs.leases-enable=1, which the gateway has undone; " +
			"at the next takeover, NFS clients may lose their locks on the files that they opened while it was 1")
	}
	return err
}

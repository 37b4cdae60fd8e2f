package sharespec

import (
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const leaseWanted = "want whole seconds from 10s to 10m"

// ParseLease reads the lease of an NFS share, such as 90s or 2m, and returns its seconds.
func ParseLease(text string) (int, error) {
	d, ok := parse.Duration(text)
	if !ok || d%time.Second != 0 || d < client.ShareLeaseMin || d > client.ShareLeaseMax {
		return 0, fmt.Errorf("lease %.40q: %s", text, leaseWanted)
	}
	return int(d / time.Second), nil
}

func checkLease(s *client.ShareSpec) error {
	switch {
	case s.LeaseSeconds == 0:
	case s.Kind != client.ShareNFS:
		return errors.New("--lease is for NFS, and not for iSCSI or NVMe")
	case s.LeaseSeconds < int(client.ShareLeaseMin/time.Second) || s.LeaseSeconds > int(client.ShareLeaseMax/time.Second):
		return fmt.Errorf("lease %ds: %s", s.LeaseSeconds, leaseWanted)
	}
	return nil
}

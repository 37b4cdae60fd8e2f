package nfs

import "time"

const (
	// port is where nfsd listens, in each namespace.
	port = 2049
	// threads is how many requests of one share run at the same time.
	threads = 16

	// leaseTime is the shortest lease that nfsd allows. An idle client of Linux notices a takeover only when it renews its
	// lease, which it does after 5 to 8.3 seconds.
	leaseTime = 10 * time.Second
	// graceTime is how long a missing client is awaited after a takeover. It is longer than the lease, as RFC 8881, section
	// 8.4.2.1, demands. Linux repeats a refused OPEN after 6.3 and 12.7 seconds, so a shorter time would gain nothing unless
	// it were below 6.3 seconds, and then clients that are alive would lose their locks.
	graceTime = 11 * time.Second
	// graceTimeDead takes the place of graceTime if no missing client answers ARP or neighbor discovery.
	graceTimeDead = 5 * time.Second
	// graceTimeMax is when nfsd ends the grace period by itself. It counts from the start of nfsd, even if no client can
	// reach the share. It must not be much longer, because nfsd may not look for expired leases any earlier.
	graceTimeMax = 60 * time.Second
	// graceInterval is how often the grace period is looked at.
	graceInterval = 250 * time.Millisecond

	// silenceMax is how long a client may be silent while other clients are served. It then loses its locks, so that the
	// next takeover does not wait for it. Left alone, nfsd would keep it until another client wants one of its locks.
	silenceMax = 90 * time.Second
	// upkeepInterval is how often silent clients are counted, and the host's routes are copied.
	upkeepInterval = 10 * time.Second
	// healthInterval is how often the file system and nfsd are examined.
	healthInterval = time.Second
	// growRetryInterval is the time between attempts to grow a file system.
	growRetryInterval = 10 * time.Minute

	// drainTimeMax is how long Drain waits for running requests. The next gateway waits 1.5 seconds for the whole withdrawal.
	drainTimeMax = 750 * time.Millisecond
	// drainQuietTime is how long the device and the connections must be idle before Drain takes all requests to be answered.
	drainQuietTime = 40 * time.Millisecond
	// lastStoreTimeMax is how long Withdraw tries to shorten the list of clients. The longer list only costs time.
	lastStoreTimeMax = 500 * time.Millisecond
	// busyTimeMax is how long Withdraw waits for the kernel, or for a program of this host, to let go of a mount.
	busyTimeMax = 2 * time.Second
	// retryInterval is the time between attempts to open nfsd's pipe, and to unmount.
	retryInterval = 5 * time.Millisecond

	// grantTime and refusalTime are how long nfsd remembers an answer about an address or an export.
	grantTime   = 30 * time.Minute
	refusalTime = time.Minute
)

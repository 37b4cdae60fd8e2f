package nfs

import "time"

const (
	// port is where nfsd listens, in each namespace.
	port = 2049
	// threads is how many requests of one share run at the same time.
	threads = 16
	// connectionsMax bounds the connections to a share with an address. nfsd itself ends those of strangers much earlier.
	connectionsMax = 4096

	// nfsdLease is the shortest lease that nfsd allows. An idle client of Linux renews it after 5 to 8.3 seconds.
	nfsdLease = 10 * time.Second
	// renewInterval is how often the clients' silence is looked at. The gateway renews for a client that has been silent for
	// renewAfter, which is far enough from an idle client's own renewal to tell the two apart.
	renewInterval = time.Second
	renewAfter    = 4 * time.Second
	// renewalsMax and renewTimeMax bound one batch of renewals. The next batch takes the clients that are left.
	renewalsMax  = 1024
	renewTimeMax = 30 * time.Second
	// dialTimeMax bounds the connecting to nfsd, which needs none of its threads.
	dialTimeMax = time.Second
	// suspendAfter is the silence of an excused lock holder at which all requests are suspended.
	suspendAfter = nfsdLease - renewInterval
	// suspensionMax is how long requests stay suspended once nfsd answers the gateway again. It is short, because the kernel
	// discards waiting requests when it has collected 300.
	suspensionMax = 5 * time.Second
	// suspendedMax bounds the addresses whose requests are suspended. Those of further addresses pass.
	suspendedMax = 1 << 16

	// graceMargin makes the grace period longer than the lease, which RFC 8881, section 8.4.2.1, sets as its minimum.
	graceMargin = time.Second
	// addressWait is the time that nfsd's own grace period allows for a share that gets its address late.
	addressWait = 40 * time.Second
	// graceInterval is how often the grace period is looked at.
	graceInterval = 250 * time.Millisecond

	// The backlog is looked at looksPerLease times in a lease, and at least every lookIntervalMax.
	looksPerLease   = 30
	lookIntervalMax = 3 * time.Second
	// starvedLooks is how many further looks must find a request waiting before it counts as delayed. That is at most a tenth
	// of the lease, and Linux renews when at least a sixth is left.
	starvedLooks = 3

	// silenceMax is how long a client may be silent beyond the lease while other clients are served. It then loses its locks,
	// so that the next takeover does not wait for it. Left alone, nfsd would keep it until another client wants one of its locks.
	silenceMax = 90 * time.Second
	// upkeepInterval is how often silent clients are counted.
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

package main

import "time"

const (
	mib = 1 << 20

	// Sizes of volumes, in bytes.
	sizeDefault  = 1 << 30
	sizeMin      = mib
	sizeMinExt4  = 8 * mib   // a smaller ext4 gets no journal
	sizeMinShare = 16 * mib  // a gateway formats no less
	sizeMinXFS   = 300 * mib // mkfs.xfs refuses less
	sizeLUKS     = 16 * mib  // the size of the LUKS header
	sizeMax      = 64 << 40
	sectorBytes  = 512

	// snapshotsMax bounds the named snapshots of a volume. It lies below the servers' limit, which leaves room for
	// an admin's snapshots.
	snapshotsMax = 1000
	// cloneSnapshotKept is how long the snapshot of an abandoned clone stays on its source.
	cloneSnapshotKept = 7 * 24 * time.Hour

	// jobsMax bounds the volumes that are being created at once; further requests must be repeated.
	jobsMax = 64
	// jobTimeout ends a creation that hangs. The next request resumes it.
	jobTimeout = 48 * time.Hour
	// jobErrorKept is how long the error of a failed CreateVolume job is kept for the caller's next request.
	jobErrorKept = 10 * time.Minute
	// answerEarly is how long before its deadline a caller receives the progress of an unfinished job.
	answerEarly = 500 * time.Millisecond

	// callTimeout bounds every gRPC call, even one with a later deadline, and each round of background work.
	callTimeout = 10 * time.Minute
	// stopWait is how long running calls may take to finish at shutdown.
	stopWait = 10 * time.Second

	// pingWait bounds the answer of the host's server to a probe, and stateWait its report on the cluster.
	pingWait  = 4 * time.Second
	stateWait = 45 * time.Second
	// noteWait bounds the attempts to store a volume's label, and notePause separates them.
	noteWait  = 5 * time.Second
	notePause = 200 * time.Millisecond
	// recordEvery is the interval at which the Kubernetes claims are recorded in their volumes, which also happens when
	// a volume is published. guardEvery is the interval at which the guard pods are checked. roundGap is the shortest
	// pause between two rounds of either loop.
	recordEvery = time.Minute
	guardEvery  = 15 * time.Second
	roundGap    = 5 * time.Second
	// pendingEvery is the interval at which the controller looks for a pod of a server or driver that waits for room on its
	// node. Such a pod gets an event after pendingMax, by which time the evicted pods that can stop have usually done so.
	pendingEvery = 15 * time.Second
	pendingMax   = time.Minute
	// guardStart is how long a guard pod may be Pending before its node gets a warning event.
	guardStart = time.Minute
	// infoWait is how long a registering node waits for its server. Kubelet gives up after two minutes.
	infoWait = 100 * time.Second

	// overlayBytesMax bounds the bytes that replaying a file system's journal may change in the overlay of a read-only
	// volume; beyond it the mount fails. The overlay copies data in chunks of overlayChunkBytes.
	overlayBytesMax   = 64 << 30
	overlayChunkBytes = 16 << 10
	// loopTries bounds the attempts to set up a loop device, each of which fails if another program takes the free
	// device first.
	loopTries = 32

	// scanParallel bounds concurrent requests for the snapshots of all volumes.
	scanParallel = 16
	// scanWait bounds the time, and scannedMax the number of other volumes, in the search for a snapshot that already
	// has a new snapshot's name. Volumes that are not reached are skipped.
	scanWait   = 3 * time.Second
	scannedMax = 32
	// pageVolumesMin is the least number of volumes that a List call reads from the servers at once, because many
	// volumes may contribute no entry to the list.
	pageVolumesMin = 100

	// The driver asks for the allocated extents of extentsBytes at a time, and waits extentsWait for each answer about
	// extents. Before formatting, it reads the allocated extents in pieces of pieceBytes.
	extentsBytes = 2 << 30
	extentsWait  = time.Minute
	pieceBytes   = mib

	// listingsMax bounds the SnapshotMetadata calls that run at once, because each needs one of the spareConnections.
	// Further calls wait for up to callTimeout.
	listingsMax = 8
	// listingFailuresMax is the number of failed attempts in a row after which such a call ends. The pauses between
	// the attempts double from listingPauseMin to listingPauseMax, and add up to more than a minute.
	listingFailuresMax = 13
	listingPauseMin    = 250 * time.Millisecond
	listingPauseMax    = 10 * time.Second
	// rangesMax bounds the ranges in one message of such a call. rangeBytesMax bounds the length of a range, because a
	// backup program may read each range into memory.
	rangesMax     = 4096
	rangeBytesMax = 16 * mib

	// Devices are numbered from deviceFirst, which leaves /dev/nbd0 and its neighbours to the host.
	deviceFirst = 128
	devicesMax  = 4096
	// spareConnections is how many of the server's NBD connections are left out of a node's volume limit, for
	// reconnects and for the controller.
	spareConnections = 16
	// keepRetry is the pause after an unexpected error in reconnecting a device.
	keepRetry = time.Second
	// locateWait bounds the search for a device's volume.
	locateWait = 5 * time.Second
	// stateShared is how long waiting devices reuse the cluster's state, so that an outage does not flood the servers.
	stateShared = 3 * time.Second
	// goneAfter is how long a volume must be missing before the requests of its device fail.
	goneAfter = 10 * time.Second

	// shareMountWait bounds the staging of a share, so that its reason reaches the pod's events before kubelet gives up. The
	// node looks for its permission every sharePoll, asks the servers at every admissionPolls-th look whether the permission
	// has ended, and pauses for shareMountPause between two attempts to mount.
	shareMountWait  = 45 * time.Second
	sharePoll       = 100 * time.Millisecond
	admissionPolls  = 20
	shareMountPause = 500 * time.Millisecond
	// shareAnswerWait bounds the wait for the statistics of a mounted share, and for its unmount. shareSyncWait bounds the
	// wait for its last writes, which are dropped after that. It is several times as long as a failover.
	shareAnswerWait = 10 * time.Second
	shareSyncWait   = 90 * time.Second
	// lostSharesEvery is the interval at which a node looks for mounts of shares that it has lost, and servicesEvery that at
	// which the controller checks the shares' Services.
	lostSharesEvery = 10 * time.Second
	servicesEvery   = 30 * time.Second
	// pingSharesEvery is the interval at which a node sends a request on each mounted share. An idle node notices the
	// death of a gateway up to that much later than a busy node.
	pingSharesEvery = 2 * time.Second
	// settleAskWait bounds each of the two questions of a driver that stops: whether its shares have settled, and whether
	// the reason is an upgrade. settlePoll is the interval at which the driver repeats the first question.
	settleAskWait = 3 * time.Second
	settlePoll    = time.Second
	// gatewayRetry is the pause before a node's gateway starts again after an error.
	gatewayRetry = 10 * time.Second
	// A gateway checks the endpoint of each of its shares every endpointEvery. An attempt takes at most endpointWait, because
	// the API server may have died with the previous gateway. The pauses after failures double from endpointRetryMin to
	// endpointRetryMax. The first endpointFailuresQuiet failures are not logged, because a new share has no Service yet.
	endpointEvery         = 30 * time.Second
	endpointWait          = 4 * time.Second
	endpointRetryMin      = 100 * time.Millisecond
	endpointRetryMax      = 2 * time.Second
	endpointFailuresQuiet = 5
	// endpointPatience is how long a new gateway tries to point the Service at its node, before it lets another node try. It
	// is shorter than the time after which nfsd ends its grace period, and gives up the locks of the waiting pods.
	endpointPatience = 30 * time.Second
)

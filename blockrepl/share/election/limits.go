package election

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
)

// These times make up the pause after a holder's failure. The next gateway takes the volume after lossTimeout, exports
// it meanwhile, and answers after Lease and leaseSlack at the earliest. If the master has failed too, the volume's own
// failover comes first.
const (
	// ReportEvery is the time between two reports of a gateway, unless it has news.
	ReportEvery = 500 * time.Millisecond
	// Lease is how long a confirmed holder may answer at the share's address.
	Lease = 3 * time.Second
	// The kernel counts a lease in whole seconds, and ends it up to kernelLateMax late. A gateway lets its host round a lease
	// up by at most roundingMax. So leaseSlack is how much longer the kernel of a hung gateway may keep the address.
	kernelLateMax = time.Second
	roundingMax   = 250 * time.Millisecond
	leaseSlack    = kernelLateMax + roundingMax
	// lossTimeout is how long a holder may be silent before it loses the share. That is six reports, so that a loaded
	// host keeps its shares.
	lossTimeout = Lease
	// gatherTime is the time in which every working gateway reports at least once.
	gatherTime = 3 * ReportEvery
	// releaseWait is how long the next gateway waits for a clean release. After that the fence ends the release.
	releaseWait = 1500 * time.Millisecond
)

// IdleReportEvery takes the place of ReportEvery while there is no share that the gateway could serve.
const IdleReportEvery = 5 * time.Second

// These times bound the calls that may hang.
const (
	// takePatience and exportPatience are how long the master waits for a takeover or an export while another gateway
	// is ready. They double with each of the gateway's failures, at most patienceDoublings times, so that one gateway
	// succeeds even if all are slow. An export may have to make or repair a file system.
	takePatience      = 4 * time.Second
	exportPatience    = time.Minute
	patienceDoublings = 5
	// takeTimeout ends a takeover even if no other gateway is ready.
	takeTimeout = 3 * time.Minute
	// ReleaseTimeout is how long a clean release may take, before the gateway drops what it has not written.
	ReleaseTimeout = 10 * time.Second
	// retryPause is the time before a failed silence or release is repeated.
	retryPause = time.Second
)

var (
	// retryAfter is how long a gateway waits after a failure, before it offers itself again or repeats an update.
	retryAfter = backoff.Between(time.Second, time.Minute)
	// distrustFor is how long a gateway reports its failures.
	distrustFor = backoff.Between(30*time.Second, 10*time.Minute)
)

// failuresKept is the time without a failure after which a gateway's waits are short again.
const failuresKept = 30 * time.Minute

// These values govern the probes.
const (
	inspectEvery = 2 * time.Second        // for a share that the gateway does not hold
	probeEvery   = time.Second            // for a share that it holds
	hurryEvery   = 500 * time.Millisecond // for the first hurriedMax probes of a doubt
	hurriedMax   = 10
	missesMin    = 3
	// All gateways probe during the first probeTurn of a doubt. After that probersMax of them take turns, because the
	// clients may be off for weeks.
	probeTurn  = 10 * time.Second
	probersMax = 3
	// One probe asks at most so many clients and other gateways.
	probedClientsMax = 8
	probedPeersMax   = 4
)

// These times govern the search for a stranger at the share's address.
const (
	// The pause between two searches is shortest while the previous holder may be about to fall silent, and longest while
	// the gateway serves the share undisturbed.
	predecessorPause = 100 * time.Millisecond
	searchPause      = 400 * time.Millisecond
	calmSearchPause  = 5 * time.Second
	// freeFor is how long a search without an answer lets the gateway claim the address.
	freeFor = 1500 * time.Millisecond
	// strangerKept is how long a stranger must be silent. It may be another site's share, which is silent during a takeover.
	strangerKept = time.Minute
	// cutOffKept is how long after its return to the network a gateway yields to any stranger at once.
	cutOffKept = 10 * time.Second
)

const (
	// ConnectionsMax bounds the connections that are remembered for a share. Further clients reconnect after their own
	// timeouts.
	ConnectionsMax = 256
	// connectionsKept is how long a closed connection is remembered, because its client may not know of the closing.
	connectionsKept = time.Minute
	// returnWait is how long a disconnected client is awaited once the share is served again. Linux's NVMe client is the
	// slowest to return, because by default it tries every 10 seconds.
	returnWait = 30 * time.Second
	// GatewaysMax bounds the gateways that a master knows. It ignores further ones.
	GatewaysMax = 1024
	// gatewaysKept is how long a master remembers a gateway that does not report.
	gatewaysKept = time.Minute
	// ExpiriesMax bounds the expired clients that wait to become events. Further ones are only in the gateway's log.
	ExpiriesMax = 512
	// NoticesMax bounds the notices in a report, and in the status of a share. The log has the others.
	NoticesMax = 8
	// TextMax bounds the bytes of an obstacle or a failure in a report.
	TextMax = 500
)

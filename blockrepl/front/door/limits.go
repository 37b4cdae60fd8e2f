package door

import "time"

const (
	// lostMax bounds the unanswered attach requests that a group remembers. If a request that the group has forgotten
	// took effect, a client on another host is disconnected.
	lostMax = 32

	// stagger is how long a search waits for one member before it also tries the next.
	stagger = 200 * time.Millisecond
	// grace is how long a search waits for the preferred member after another has answered. When a new master
	// takes over, all members answer at almost the same moment.
	grace = 300 * time.Millisecond
	// roundTimeout, plus the peer timeout, bounds one search over all members.
	roundTimeout = 5 * time.Second
	// pauseMin and pauseMax bound the exponential backoff between searches.
	pauseMin = 25 * time.Millisecond
	pauseMax = time.Second
	// refusedFor is how long the volume must be gone, or all members must refuse a client, before the connection
	// is closed. A lagging server may answer from stale state.
	refusedFor = 10 * time.Second
	// addressTimeout bounds how long a frozen member delays a client that asks for the NBD addresses of a volume's
	// members.
	addressTimeout = 500 * time.Millisecond
	// openTimeout bounds how long a new client waits for a member; then its connection is closed.
	openTimeout = 30 * time.Second

	// watchEvery is the interval at which a Disk checks whether its requests are being answered.
	watchEvery = 250 * time.Millisecond
	// stallMin is how long requests may go without any reply before the members are probed. The interval doubles
	// up to stallMax while the current member passes the probe.
	stallMin = 750 * time.Millisecond
	stallMax = 8 * time.Second
	// firstWriteStall is the age of Disk.lastNoWait beyond which a client's first write counts as stalled (rule D4).
	// Disk.lastNoWait is one to two ticks of watchEvery old when the write arrives, so a stall of 750 ms always counts.
	firstWriteStall = 4 * watchEvery
	// refreshEvery is the interval at which a Disk refreshes the list of members and looks for a nearer one.
	refreshEvery = 5 * time.Second

	// pingEvery is the interval of keep-alives in a tunnel. A tunnel that receives no byte for silenceMax is closed,
	// which releases the volume if the door's host has died.
	pingEvery  = 10 * time.Second
	silenceMax = time.Minute
	// leaveTimeout bounds the wait for a member to confirm a clean disconnect.
	leaveTimeout = 200 * time.Millisecond
	// bufferBytes is the size of a tunnel's read buffer and of its write buffer.
	bufferBytes = 64 << 10
	// loneBytes is the largest payload that is written to an idle tunnel directly, without waking the sender goroutine.
	loneBytes = 16 << 10
	// tunnelsDefault is the default of Config.TunnelsMax.
	tunnelsDefault = 4096
	// tunnelBytes bounds the requests in flight in one tunnel. Each request counts as its length plus requestCost. At
	// the bound the member stops reading from the tunnel. The bound exceeds package nbd's limit for one connection.
	// memory.Tunnels bounds all tunnels together.
	tunnelBytes = 80 << 20
	requestCost = 16 << 10
)

package nfs

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// While all threads of nfsd wait for a slow volume, further requests stay unread in their sockets. nfsd renews a lease only
// when it reads a request, so it takes such a client for absent. This file finds the clients that wait for the server.

// backlog follows the requests that nfsd has not read, and those that the device has not finished.
type backlog struct {
	queues    map[netip.AddrPort]receiveQueue // by the client's end of the connection
	starvedAt map[netip.AddrPort]time.Time    // when each connection was last seen starving

	finished  string // the device's counts of finished reads and writes
	idleLooks int    // the looks in a row at which the device had requests, and had finished none
}

type receiveQueue struct {
	bytes int
	looks int // in a row, at which the queue had not shrunk
}

// seeSockets takes the unread bytes of the connections that have any. It remembers a starving connection for the time kept.
func (b *backlog) seeSockets(now time.Time, unread map[netip.AddrPort]int, kept time.Duration) {
	if b.starvedAt == nil {
		b.starvedAt = map[netip.AddrPort]time.Time{}
	}
	queues := map[netip.AddrPort]receiveQueue{}
	for connection, count := range unread {
		queue := receiveQueue{bytes: count}
		if before, ok := b.queues[connection]; ok && count >= before.bytes {
			queue.looks = before.looks + 1
		}
		if queue.looks >= starvedLooks {
			b.starvedAt[connection] = now
		}
		queues[connection] = queue
	}
	b.queues = queues
	maps.DeleteFunc(b.starvedAt, func(_ netip.AddrPort, at time.Time) bool { return now.Sub(at) > kept })
}

// hasStarved reports whether a connection that may be the client's has starved after the given time. Clients behind a relay
// or NAT share an address, so a connection on which another client has registered does not count.
func (b *backlog) hasStarved(c savedClient, after time.Time, all []nfsdClient) bool {
	for connection, at := range b.starvedAt {
		isOthers := func(other nfsdClient) bool {
			return other.connection() == connection && !bytes.Equal(other.name, c.Name)
		}
		if connection.Addr() == c.Address && at.After(after) && !slices.ContainsFunc(all, isOthers) {
			return true
		}
	}
	return false
}

// seeDevice takes the result of fileSystem.activity.
func (b *backlog) seeDevice(counters string, inFlight bool) {
	const readsField, writesField = 0, 4
	finished := ""
	if fields := strings.Fields(counters); len(fields) > writesField {
		finished = fields[readsField] + " " + fields[writesField]
	}
	b.idleLooks++
	if !inFlight || finished != b.finished {
		b.idleLooks = 0
	}
	b.finished = finished
}

func (b *backlog) deviceHangs() bool { return b.idleLooks >= starvedLooks }

// parseUnread reads three fields of a line of /proc/net/tcp, and returns 0 unless the socket is nfsd's. It also returns 0
// while the client leaves replies unacknowledged, because nfsd stops reading from a client that has died amid its requests.
func parseUnread(local, remote, queues string) (client netip.AddrPort, unreadBytes int) {
	received, allSent := strings.CutPrefix(queues, "00000000:")
	count, err := strconv.ParseInt(received, 16, 32)
	if !allSent || err != nil || parseEndpoint(local).Port() != port {
		return netip.AddrPort{}, 0
	}
	return parseEndpoint(remote), int(count)
}

// parseEndpoint reads ADDRESS:PORT in hexadecimal. The kernel prints the address as numbers of four bytes in the host's order.
func parseEndpoint(text string) netip.AddrPort {
	addressText, portText, _ := strings.Cut(text, ":")
	raw, _ := hex.DecodeString(addressText)
	for rest := raw; len(rest) >= 4; rest = rest[4:] {
		binary.NativeEndian.PutUint32(rest, binary.BigEndian.Uint32(rest))
	}
	address, _ := netip.AddrFromSlice(raw)
	number, _ := strconv.ParseUint(portText, 16, 16)
	return netip.AddrPortFrom(address.Unmap(), uint16(number))
}

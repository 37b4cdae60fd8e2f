package address

import (
	"sync"
	"time"
)

// For each list of sockets the kernel walks its table of all connections, whose size depends on the host's memory, and which
// all namespaces have in common. So the shares of one service use one list, and many services are listed less often.

// listGap is the least mean time between two lists on this host. Up to ten services are still listed twice a second.
const listGap = 45 * time.Millisecond

// service is a port in a network namespace. All iSCSI shares with IPv4 are one service, and each NFS share is its own.
type service struct {
	namespace string
	port      uint16
	is4       bool
}

func (p Place) service() service {
	return service{namespace: p.Namespace, port: p.Port, is4: p.Address.Addr().Is4()}
}

// socketLists keeps the last list of each service. It is safe for concurrent use, and the zero value is ready.
type socketLists struct {
	mu    sync.Mutex
	lists map[service]*socketList
}

type socketList struct {
	mu      sync.Mutex // held while the kernel is asked
	sockets []tcpSocket
	listed  time.Time
}

// get returns the sockets of a service, which the caller must not change. It calls list if the last result is too old.
// maxAge is the limit for a host with few services.
func (l *socketLists) get(at service, maxAge time.Duration, list func() ([]tcpSocket, error)) ([]tcpSocket, error) {
	l.mu.Lock()
	if l.lists == nil {
		l.lists = map[service]*socketList{}
	}
	if l.lists[at] == nil {
		l.lists[at] = &socketList{}
	}
	last := l.lists[at]
	maxAge = max(maxAge, time.Duration(len(l.lists)-1)*listGap)
	l.mu.Unlock()

	last.mu.Lock()
	defer last.mu.Unlock()
	if time.Since(last.listed) < maxAge {
		return last.sockets, nil
	}
	sockets, err := list()
	if err != nil {
		return nil, err
	}
	last.sockets = sockets
	last.listed = time.Now()
	return sockets, nil
}

// forget drops the list of a service. Another share of that service makes a new one.
func (l *socketLists) forget(at service) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.lists, at)
}

package address

import (
	"sync"
	"time"
)

// For each list of sockets the kernel walks its table of all connections, whose size depends on the host's memory. So the
// shares of one service use one list.

// service is a port and a version of IP. All iSCSI shares with IPv4 are one service, for example.
type service struct {
	port uint16
	is4  bool
}

func (p Place) service() service { return service{port: p.Port, is4: p.Address.Addr().Is4()} }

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

// get returns the sockets of a service, which the caller must not change. It calls list if the last result is older than maxAge.
func (l *socketLists) get(at service, maxAge time.Duration, list func() ([]tcpSocket, error)) ([]tcpSocket, error) {
	l.mu.Lock()
	if l.lists == nil {
		l.lists = map[service]*socketList{}
	}
	if l.lists[at] == nil {
		l.lists[at] = &socketList{}
	}
	last := l.lists[at]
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

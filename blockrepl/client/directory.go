package client

import (
	"context"
	"encoding/json"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

const (
	// discoverEvery is how often a client asks for the addresses of its volume's servers.
	discoverEvery = 10 * time.Second
	// learnedMax bounds the addresses that a client remembers; those not reported for longest are dropped.
	learnedMax = 16
)

// Directory lists the servers of a volume. A server sends it as JSON in the NBD description of an export whose name has
// the option "servers".
type Directory struct {
	ID      string `json:"id"`      // identifies the volume
	Servers []Addr `json:"servers"` // the NBD addresses of the copies that answered
	// Namesake is another host from which a client with the asker's name is connected for writing, or "".
	Namesake string `json:"namesake,omitempty"`
}

// ServerList holds the addresses of a volume's servers that a client has learned beyond those it was given. The
// zero value is empty. It is safe for concurrent use.
type ServerList struct {
	mu      sync.Mutex
	id      string
	learned []Addr // most recently reported first

	stop func() // ends the goroutine of Follow; only Follow and Close use it
}

// With returns the given addresses, followed by the other learned ones.
func (l *ServerList) With(given []Addr) []Addr {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Concat(given, slices.DeleteFunc(slices.Clone(l.learned), func(a Addr) bool { return slices.Contains(given, a) }))
}

// ID returns the volume UUID to send as ExportName.ID, or "" if no server has named it yet. Every server gets it, because
// another volume may have taken the name, and a learned address may lead to another cluster.
func (l *ServerList) ID() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.id
}

// Ask asks the server for the addresses of the volume's servers during an NBD handshake, and adds them to the list. A
// failure leaves the list as it is.
func (l *ServerList) Ask(h *nbdclient.Handshake, volume string) {
	var d Directory
	export, err := h.Info(ExportName{Volume: volume, ReadOnly: true, Servers: true}.String())
	if err == nil && json.Unmarshal([]byte(export.Description), &d) == nil {
		l.learn(d)
	}
}

// Follow starts a goroutine that asks server for the volume's addresses every discoverEvery, until the next Follow or
// Close. It uses the TLS settings of o. Only one goroutine at a time may call Follow and Close.
func (l *ServerList) Follow(o *Opener, volume string, server Addr) {
	l.Close()
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	l.stop = func() { cancel(); wg.Wait() }
	wg.Go(func() {
		for pause(ctx, discoverEvery); ctx.Err() == nil; pause(ctx, discoverEvery) {
			_, _ = o.dial(ctx, server, probeTimeout, func(h *nbdclient.Handshake) (*nbdclient.Conn, error) {
				l.Ask(h, volume)
				return nil, net.ErrClosed // so that dial closes the connection
			})
		}
	})
}

// Close stops Follow and waits for it.
func (l *ServerList) Close() {
	if l.stop != nil {
		l.stop()
	}
}

// learn adds the addresses in d to the list, unless d describes another volume, or one that is not created yet and so has
// an id of zeroes. Earlier addresses stay, because a server that is down now may return, and a server that has lost its
// copy still exports the volume.
func (l *ServerList) learn(d Directory) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if strings.Trim(d.ID, "0-") == "" || l.id != "" && l.id != d.ID {
		return
	}
	var learned []Addr
	for _, a := range slices.Concat(d.Servers, l.learned) {
		if a.Network() == "tcp" && a.Check() == nil && !slices.Contains(learned, a) && len(learned) < learnedMax {
			learned = append(learned, a)
		}
	}
	l.id = d.ID
	l.learned = learned
}

package limited

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a request of the door's own host, such as a plugin's. Does: sends it to a server that answers, with an
// operator's certificate. Goes to: that server's admin API, which checks the rights.
//
// Each request has a connection of its own. A completed handshake shows that the server runs, so the door can pass over
// dead and hanging servers before it has sent anything. Nor does an idle door use up the servers' admin connections.

// readTriesMax bounds the servers to which the door sends one request that only reads.
const readTriesMax = 3

// Commands returns a transport that sends each request to one of the servers. conf has the operator's certificate.
//
// A command is sent at most once, because a server that has not answered may still have carried it out. The transport's
// errors are of the type *client.CommandError.
func (c *Cluster) Commands(conf *tls.Config) http.RoundTripper {
	conf = conf.Clone()
	conf.NextProtos = []string{client.AdminProtocol}
	return &commands{c, conf}
}

type commands struct {
	*Cluster
	conf *tls.Config
}

// RoundTrip implements http.RoundTripper.
func (c *commands) RoundTrip(r *http.Request) (*http.Response, error) {
	untried := c.AskOrder()
	var failed []reply
	for range readTriesMax {
		conn, to, unreached := c.connectAny(r.Context(), untried)
		if conn == nil {
			failed = append(failed, unreached...)
			break
		}
		resp, err := roundTripOn(conn, r)
		switch {
		case err == nil:
			return resp, nil
		case client.RefusesCertificate(err):
			return nil, &client.CommandError{Code: client.CodeRefused, Next: "ask an admin of the cluster for a new certificate",
				Text: fmt.Sprintf("server %s does not accept the certificate of door %s, which may have expired, or be of another CA: %v", to, c.o.Self, err)}
		case r.Method != http.MethodGet:
			return nil, &client.CommandError{Code: client.CodeTimeout, NoServer: true, Next: "to find out: " + finding.Run("status").Text,
				Text: fmt.Sprintf("the outcome is unknown, because server %s has not answered the command: %v", to, err)}
		}
		failed = append(failed, reply{from: to, err: err})
		untried = slices.DeleteFunc(untried, func(id record.ServerID) bool { return id == to })
	}
	return nil, &client.CommandError{Code: client.CodeRefused, NoServer: true, Text: c.unreached(failed).Error(),
		Next: "check this host's network, or ask an admin of the cluster"}
}

// roundTripOn sends r over conn, which is closed after the answer.
func roundTripOn(conn net.Conn, r *http.Request) (*http.Response, error) {
	t := &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil }}
	resp, err := t.RoundTrip(r)
	if err != nil {
		conn.Close()
	}
	return resp, err
}

// connectAny returns a connection to the first of the servers that completes a handshake. It tries the next server as
// soon as one has failed, or has been silent for the time stagger. If conn is nil, failed has the reasons.
func (c *commands) connectAny(ctx context.Context, servers []record.ServerID) (conn net.Conn, to record.ServerID, failed []reply) {
	type attempt struct {
		reply
		conn net.Conn
	}
	ctx, cancel := context.WithTimeout(ctx, askWait)
	attempts := make(chan attempt, len(servers))
	var all sync.WaitGroup
	defer func() {
		cancel()
		all.Wait()
		close(attempts)
		for late := range attempts {
			if late.conn != nil {
				late.conn.Close()
			}
		}
	}()
	for started := 0; len(failed) < len(servers); {
		var next <-chan time.Time
		if started < len(servers) {
			id := servers[started]
			started++
			next = time.After(stagger)
			all.Go(func() {
				conn, err := c.connect(ctx, id, c.conf)
				attempts <- attempt{reply{from: id, err: err}, conn}
			})
		}
		select {
		case <-next:
		case a := <-attempts:
			if a.err != nil {
				failed = append(failed, a.reply)
				continue
			}
			c.mu.Lock()
			c.last = a.from
			c.mu.Unlock()
			return a.conn, a.from, nil
		}
	}
	return nil, to, failed
}

package nfs

import (
	"bytes"
	"encoding/hex"
	"io"
	"net/netip"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// nfsdClient is a client as the running nfsd knows it.
type nfsdClient struct {
	id        string // its directory below nfsd's control files
	clientID  uint64 // its id in the protocol
	name      []byte
	address   netip.Addr
	port      uint16 // of the connection on which it has registered
	confirmed bool   // it has had a session
	// silentFor also grows while the client has a request running. lapsed is set if nfsd has found the lease over and no request
	// running. Both are zero before Linux 5.19, where nfsd itself expires every silent client.
	silentFor time.Duration
	lapsed    bool
}

func (c nfsdClient) saved() savedClient { return savedClient{Name: c.name, Address: c.address} }

func (c nfsdClient) connection() netip.AddrPort { return netip.AddrPortFrom(c.address, c.port) }

// withoutProof returns a client's name for the log. The name of a Kubernetes node ends with a secret.
func withoutProof(name []byte) string {
	public, _, _ := strings.Cut(string(name), sharespec.ProofSeparator)
	return public
}

// listClients leaves out the clients that vanish meanwhile.
func listClients(dir shareDir) []nfsdClient {
	entries, _ := os.ReadDir(dir.nfsd("clients"))
	var clients []nfsdClient
	for _, entry := range entries {
		if info, err := os.ReadFile(dir.nfsd("clients", entry.Name(), "info")); err == nil {
			clients = append(clients, parseClient(entry.Name(), string(info)))
		}
	}
	return clients
}

func parseClient(id, info string) nfsdClient {
	c := nfsdClient{id: id, confirmed: true}
	for line := range strings.Lines(info) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		switch key {
		case "clientid":
			c.clientID, _ = strconv.ParseUint(value, 0, 64)
		case "name":
			c.name = unquote(value)
		case "address":
			address, _ := netip.ParseAddrPort(string(unquote(value)))
			c.address = address.Addr().Unmap()
			c.port = address.Port()
		case "status":
			c.confirmed = value != "unconfirmed"
			c.lapsed = value == "courtesy" || value == "expirable"
		case "seconds from last renew":
			seconds, _ := strconv.Atoi(value)
			c.silentFor = time.Duration(seconds) * time.Second
		}
	}
	return c
}

// unquote reads a text that is between quotes, and in which \x and two hexadecimal digits stand for a byte.
func unquote(quoted string) []byte {
	pieces := strings.Split(strings.Trim(quoted, `"`), `\x`)
	text := []byte(pieces[0])
	for _, piece := range pieces[1:] {
		digits := min(2, len(piece))
		text, _ = hex.AppendDecode(text, []byte(piece[:digits]))
		text = append(text, piece[digits:]...)
	}
	return text
}

// addressOf returns no address if nfsd does not know the client.
func addressOf(clients []nfsdClient, name []byte) netip.Addr {
	for _, c := range clients {
		if c.confirmed && bytes.Equal(c.name, name) {
			return c.address
		}
	}
	return netip.Addr{}
}

// namesWithoutState returns the clients that certainly have no open file, lock or delegation.
func namesWithoutState(dir shareDir) map[string]bool {
	names := map[string]bool{}
	var others []nfsdClient
	for _, c := range listClients(dir) {
		if isEmpty(dir.nfsd("clients", c.id, "states")) {
			names[string(c.name)] = true
		} else {
			others = append(others, c)
		}
	}
	for _, c := range others { // nfsd has two clients of one name while that client restarts
		delete(names, string(c.name))
	}
	return names
}

// exclusiveState matches a lock, and an open that denies others access.
var exclusiveState = regexp.MustCompile(`type: lock|deny: (r|-w)`)

// hasLocks reports whether another client's request can conflict with something that c holds.
func hasLocks(dir shareDir, c nfsdClient) bool {
	states, _ := os.ReadFile(dir.nfsd("clients", c.id, "states"))
	return exclusiveState.Match(states)
}

func isEmpty(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = f.Read(make([]byte, 1))
	return err == io.EOF
}

// silences says for each lapsed client's id how long other clients have been served meanwhile. A time in which all clients are
// silent does not count, because the fault may then be the gateway's.
type silences map[string]time.Duration

// after returns the silences when the time elapsed has passed.
func (before silences) after(elapsed time.Duration, clients []nfsdClient) silences {
	now := silences{}
	served := false
	for _, c := range clients {
		if c.lapsed {
			now[c.id] = before[c.id]
		} else if c.confirmed {
			served = true
		}
	}
	if served {
		for id := range now {
			now[id] += elapsed
		}
	}
	return now
}

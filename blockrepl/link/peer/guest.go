package peer

import (
	"cmp"
	"crypto/tls"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// isGuest reports whether an accepted connection is for Config.Guest. Links and tunnels name no application protocol
// (ALPN), but neither do most HTTP libraries, so the certificate tells those apart.
//
// Invariant: this one function chooses both how a connection is verified and where it goes. So a connection that was
// verified as a guest's never becomes a link or a tunnel.
func isGuest(s tls.ConnectionState) bool {
	if s.NegotiatedProtocol != "" {
		return true
	}
	if len(s.PeerCertificates) == 0 {
		return false
	}
	role := client.HolderOf(s.PeerCertificates[0]).Role
	return role == client.HolderAdmin || role == client.HolderOperator || role == client.HolderView
}

// admittingGuests adapts the result of trusting for the accepting end only. A guest that names no protocol is verified
// as if it had named client.AdminProtocol.
func admittingGuests(links *tls.Config) *tls.Config {
	if links.GetConfigForClient == nil {
		return links
	}
	cfg := links.Clone()
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		if !isGuest(s) {
			return links.VerifyConnection(s)
		}
		commands, err := links.GetConfigForClient(&tls.ClientHelloInfo{SupportedProtos: []string{client.AdminProtocol}})
		if err != nil || commands == nil || commands.VerifyConnection == nil {
			return cmp.Or(err, errNoGuests)
		}
		return commands.VerifyConnection(s)
	}
	return cfg
}

var errNoGuests = errors.New("this address takes no commands")

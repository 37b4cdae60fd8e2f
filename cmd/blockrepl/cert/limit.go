package cert

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net/url"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// A limited door is a gateway that may open only some volumes. Its certificate has the URI
// blockrepl://CLUSTER/door/ID?addr=HOST:PORT&volumes=PATTERNS. A server that does not know this role refuses the
// certificate everywhere. The certificate names no server, so it opens no link and no tunnel; it names no admin, so it
// sends no command; and it lacks the usage "client authentication", which the NBD ports demand.

// HolderDoor is the role in the certificate of a limited door, a gateway that may open only some volumes.
const HolderDoor = "door"

// DoorProtocol is the ALPN protocol by which a limited door reaches a server.
const DoorProtocol = "blockrepl-door"

// Limit holds the name patterns of the volumes that a door (gateway) may open. An empty Limit allows no volume.
type Limit = access.Patterns

// LimitOf returns the patterns of the volumes that the certificate c may open. limited is false unless c belongs to a
// limited door.
func LimitOf(c *x509.Certificate) (l Limit, limited bool) {
	holder := client.HolderOf(c)
	if holder.Role != HolderDoor {
		return nil, false
	}
	if len(c.URIs) == 1 {
		l, _ = access.ParsePatterns(c.URIs[0].Query().Get("volumes")) // a list that does not parse allows no volume
	}
	return l, true
}

// Limit returns the name patterns of the volumes that k's own certificate may open. limited is false if k is nil, or
// does not belong to a limited door (a gateway for some volumes).
func (k *Keys) Limit() (l Limit, limited bool) {
	if k == nil {
		return nil, false
	}
	return LimitOf(k.Chain[0])
}

// DoorAddr returns the address at which a limited door accepts a renewal of its certificate c.
func DoorAddr(c *x509.Certificate) string {
	if len(c.URIs) != 1 {
		return ""
	}
	return c.URIs[0].Query().Get("addr")
}

// restrict turns the template of a server's certificate into that of a limited door.
func (r *Request) restrict(template *x509.Certificate, cluster string) {
	u := IdentityURI(cluster, HolderDoor, r.Name)
	u.RawQuery = url.Values{"volumes": {r.Limit.String()}, "addr": {r.Addr}}.Encode()
	template.URIs = []*url.URL{u}
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} // the door acts as a TLS server towards its own NBD clients
}

// VerifyDaemon is like VerifyPeer, but also accepts the certificate of a limited door. It only identifies the holder;
// the caller must decide what the holder may do.
func VerifyDaemon(chain []*x509.Certificate, roots *x509.CertPool, cluster string, now time.Time) (id string, err error) {
	if len(chain) > 0 {
		if holder := client.HolderOf(chain[0]); holder.Role == HolderDoor && holder.Cluster == cluster {
			return holder.Name, verifyChain(chain, roots, now)
		}
	}
	return VerifyPeer(chain, roots, cluster, now)
}

// DoorTLS returns the configuration with which a limited door dials a server.
func (r *Rotating) DoorTLS() *tls.Config {
	cfg := r.Config()
	cfg.NextProtos = []string{DoorProtocol}
	return cfg
}

// LimitIn returns the result of LimitOf for the first limited door's certificate in keys, the PEM blocks that an
// invitation delivers.
func LimitIn(keys []byte) (l Limit, limited bool) {
	for block, rest := pem.Decode(keys); block != nil && !limited; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			l, limited = LimitOf(c)
		}
	}
	return l, limited
}

package cert

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net/url"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// A limited door is a proxy that may open only some volumes. Its certificate has the URI
// blockrepl://CLUSTER/door/ID?addr=HOST:PORT&volumes=PATTERNS. A server that does not know this role refuses the
// certificate everywhere. The certificate names no server, so it opens no link and no tunnel; it names no admin, so it
// sends no command; and it lacks the usage "client authentication", which the NBD ports demand.
//
// The door of a project has project=NAME in place of the patterns, and operator=yes if it may send an operator's
// commands. Like every certificate that names projects, it begins with an additional URI; see client.Holder.URLs.

// HolderDoor is the role in the certificate of a limited door, a proxy that may open only some volumes.
const HolderDoor = "door"

// DoorProtocol is the ALPN protocol by which a limited door reaches a server.
const DoorProtocol = "blockrepl-door"

// Limit says what a limited door may do. It has either patterns or projects. The zero Limit allows nothing.
type Limit struct {
	Patterns access.Patterns // the door may open the volumes with these names
	Projects []string        // the door may open the volumes that belong to these projects at the time
	Operator bool            // the door may also send commands, as an operator of Projects
}

// IsZero reports whether l names no volumes.
func (l Limit) IsZero() bool { return len(l.Patterns) == 0 && len(l.Projects) == 0 }

// String names the door's volumes for people, as in "the volumes web-*" or "the volumes of project shop".
func (l Limit) String() string {
	switch len(l.Projects) {
	case 0:
		return "the volumes " + l.Patterns.String()
	case 1:
		return "the volumes of project " + l.Projects[0]
	}
	return "the volumes of the projects " + strings.Join(l.Projects, ", ")
}

// LimitOf returns what the holder of the certificate c may do. limited is false unless c belongs to a limited door.
func LimitOf(c *x509.Certificate) (l Limit, limited bool) {
	if client.HolderOf(c).Role != HolderDoor {
		return l, false
	}
	query := doorQuery(c)
	l.Projects = query["project"]
	if len(l.Projects) > 0 {
		l.Operator = query.Get("operator") == "yes"
	} else {
		l.Patterns, _ = access.ParsePatterns(query.Get("volumes")) // a list that does not parse allows no volume
	}
	return l, true
}

// doorQuery returns the parameters in a limited door's certificate. It returns nil if c has other URIs than restrict
// writes.
func doorQuery(c *x509.Certificate) url.Values {
	want := client.HolderOf(c).URLs(client.ProjectsOf(c))
	if len(c.URIs) != len(want) {
		return nil
	}
	return c.URIs[len(want)-1].Query()
}

// SenderOf returns the holder of c as a sender of commands. That is an operator if c belongs to a limited door with an
// operator's rights.
func SenderOf(c *x509.Certificate) client.Holder {
	holder := client.HolderOf(c)
	if l, _ := LimitOf(c); l.Operator {
		holder.Role = client.HolderOperator
	}
	return holder
}

// Limit returns the result of LimitOf for k's own certificate. limited is false if k is nil.
func (k *Keys) Limit() (l Limit, limited bool) {
	if k == nil {
		return l, false
	}
	return LimitOf(k.Chain[0])
}

// DoorAddr returns the address at which a limited door accepts a renewal of its certificate c.
func DoorAddr(c *x509.Certificate) string { return doorQuery(c).Get("addr") }

// restrict turns the template of a server's certificate into that of a limited door.
func (r *Request) restrict(template *x509.Certificate, cluster string) {
	template.URIs = client.Holder{Cluster: cluster, Role: HolderDoor, Name: r.Name}.URLs(r.Limit.Projects)
	own := template.URIs[len(template.URIs)-1]
	query := own.Query()
	query.Set("addr", r.Addr)
	if len(r.Limit.Projects) == 0 {
		query.Set("volumes", r.Limit.Patterns.String())
	}
	if r.Limit.Operator {
		query.Set("operator", "yes")
	}
	own.RawQuery = query.Encode()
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

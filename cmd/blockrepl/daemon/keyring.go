package daemon

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/trust"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: the configured key files, reloads and renewals. Does: holds the TLS keys in use, and watches for the
// expiry of their certificates. Goes to: new TLS connections, the status and the events.

const (
	// expiryCheckEvery is the longest interval between two checks for expiring certificates. One long timer would not do,
	// because the clock may be set.
	expiryCheckEvery = time.Minute
	// expiryRemindEvery is the interval at which the event about an expiring certificate is repeated.
	expiryRemindEvery = 24 * time.Hour
)

// keys are a server's keys for clients and for peers; nil means no TLS. They are loaded once, so that the validated
// keys are the ones used.
type keys struct {
	clients, peers *cert.Keys
}

func loadKeys(cfg *config.Config) (k keys, err error) {
	if k.clients, err = cfg.NBDTLS.Load(); err != nil {
		return k, err
	}
	k.peers, err = cfg.PeerTLS.Load()
	return k, err
}

// keyring holds the TLS keys in use: the configured ones, or the renewed certificate and key that replace them.
type keyring struct {
	cluster, id, data string
	log               *slog.Logger
	links             *cert.Rotating // nil: peers speak plain TCP
	active            atomic.Pointer[keys]
	watcher           atomic.Pointer[jobs.Job] // the job that warns of expiring certificates; nil until the method watch is called
	clients           *admission

	mu         sync.Mutex // held during a change of the keys, until it is on disk and in use; readers use active instead
	configured keys
	renewal    *cert.Renewal
	pending    *ecdsa.PrivateKey // the key of the unanswered signing request, which concurrent renewals share
	nbd        *nbd.Server       // receives the keys for NBD clients; nil until the method attach is called
	guard      *trust.Guard      // is told which peer certificate this server uses; nil until the method attach is called
}

func newKeyring(cfg *config.Config, k keys, clients *admission, log *slog.Logger) *keyring {
	r := &keyring{cluster: cfg.Cluster, id: cfg.ID, data: cfg.Data, log: log, clients: clients, configured: k}
	if k.peers != nil {
		r.links = cert.NewRotating(k.peers, cfg.Cluster)
	}
	var err error
	if r.renewal, err = cert.LoadRenewal(r.data); err != nil {
		log.Error("the server uses the configured certificate; type `blockrepl cert renew` where the CA is", "err", err)
	}
	r.useLocked()
	return r
}

func (r *keyring) now() *keys { return r.active.Load() }

// peerTLS returns the configuration for peer links, or nil for plain TCP.
func (r *keyring) peerTLS() *tls.Config {
	if r.links == nil {
		return nil
	}
	return r.links.Config()
}

// attach passes the current keys to the NBD server s and to guard, and does so again after each change of the keys.
func (r *keyring) attach(s *nbd.Server, guard *trust.Guard) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nbd = s
	r.guard = guard
	guard.VerifyWith(func(c *x509.Certificate) error {
		return cert.VerifyHolder(c, time.Now(), r.now().peers, r.now().clients)
	})
	r.useLocked()
}

// configure replaces the configured TLS keys by those of next that are not nil. It returns the names of the settings
// that changed, such as "nbd_tls.cert".
func (r *keyring) configure(next keys) (changed []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	was := r.configured
	r.configured = keys{cmp.Or(next.clients, was.clients), cmp.Or(next.peers, was.peers)}
	r.useLocked()
	return append(changedKeys("nbd_tls", was.clients, next.clients), changedKeys("peer_tls", was.peers, next.peers)...)
}

// changedKeys returns the names of the settings in a TLS section (table) whose certificates differ between was and is.
// It compares the certificates and not their paths, because new files usually replace the old ones in place.
func changedKeys(table string, was, is *cert.Keys) (changed []string) {
	if is == nil {
		return nil
	}
	if !slices.EqualFunc(was.Chain, is.Chain, (*x509.Certificate).Equal) {
		changed = append(changed, table+".cert")
	}
	if !was.Roots().Equal(is.Roots()) {
		changed = append(changed, table+".ca")
	}
	return changed
}

// useLocked makes new connections use the present keys.
func (r *keyring) useLocked() {
	k := &keys{r.configured.clients.With(r.renewal), r.configured.peers.With(r.renewal)}
	if r.links != nil {
		r.links.Set(k.peers)
	}
	if r.nbd != nil {
		// Cannot fail: a reload never changes the TLS mode or drops the keys that it needs.
		if err := r.nbd.SetTLS(k.clients.NBDTLS()); err != nil {
			panic("blockrepl: bug: " + err.Error())
		}
	}
	if r.guard != nil && k.peers != nil {
		r.guard.Use(k.peers.Chain[0], k.peers.Renewed)
	}
	r.active.Store(k)
	if j := r.watcher.Load(); j != nil {
		j.Wake()
	}
}

// request returns a signing request for a new key.
func (r *keyring) request() (q client.SigningRequest, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending == nil {
		if r.pending, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
			return q, fmt.Errorf("make a key: %w", err)
		}
	}
	return r.now().peers.Request(r.pending)
}

// install checks the certificate that the CA has signed in answer to request, saves it on disk, and then starts using
// it.
func (r *keyring) install(signed *client.SignedCertificate) (*x509.Certificate, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	renewal, err := r.now().peers.Accept(signed, r.pending, r.cluster, r.id, time.Now())
	if err != nil {
		return nil, err
	}
	if err := renewal.Save(r.data); err != nil {
		return nil, err
	}
	r.renewal = renewal
	r.pending = nil
	r.useLocked()
	return renewal.Cert, nil
}

// certificates returns the status of the TLS certificates in use.
func (r *keyring) certificates() []client.CertificateStatus {
	k := r.now()
	list := cert.Ends(k.peers, k.clients, time.Now())
	if i := slices.IndexFunc(list, func(c client.CertificateStatus) bool { return !c.CA && slices.Contains(c.Uses, "nbd") }); i >= 0 {
		list[i].OldClients = r.clients.leftBehind(k.clients)
	}
	return list
}

// watch adds the job that emits an event when a certificate is about to expire or has expired, and repeats the event
// daily.
func (r *keyring) watch(runner *jobs.Runner, emit func(client.StateChange)) {
	var emittedAt map[string]time.Time // when each current warning about a certificate was last emitted
	r.watcher.Store(runner.Add(jobs.Kind{Name: "watch certificates", Routine: true}, func(context.Context) error {
		list := r.certificates()
		now := time.Now()
		before := emittedAt
		emittedAt = map[string]time.Time{}
		for _, n := range wording.CertificateNotes([]client.ServerStatus{{Server: r.id, Certificates: list}}) {
			emittedAt[n.Reason] = before[n.Reason]
			if now.Sub(emittedAt[n.Reason]) >= expiryRemindEvery {
				emittedAt[n.Reason] = now
				emit(expiryEvent(&n))
			}
		}
		wait := expiryCheckEvery
		for _, c := range list {
			if c.State != client.CertificateEnded {
				wait = min(wait, c.Ends.Sub(now)+time.Millisecond)
			}
		}
		r.watcher.Load().Pause(wait)
		return nil
	}))
	r.watcher.Load().Wake()
}

func expiryEvent(n *wording.CertificateNote) client.StateChange {
	e := client.StateChange{Kind: client.EventCertificateEnding, Warn: true, Text: n.Reason + "; " + n.Next, Args: map[string]string{"reason": n.Reason, "next": n.Next}}
	if n.State == client.CertificateEnded {
		e.Kind = client.EventCertificateEnded
	}
	return e
}

package client

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Opener opens volumes. The zero value uses a unique client name and no TLS.
type Opener struct {
	// Client is the writer's name, as in `blockrepl attach --client`. A server that requires certificates
	// uses the certificate's name instead. If two programs use one name, the later one replaces the earlier,
	// whose writes are then rejected; so a program restarted after a host crash can resume at once. If Client
	// is "", each disk gets a unique name, and a second program finds the volume held.
	Client string
	// Takeover takes the volume from its current holder. Once Open has returned, that holder's disk or device can
	// never write again.
	Takeover bool
	// ReadOnly opens the volume for reading only, which works while another client holds it.
	ReadOnly bool
	// Stale implies ReadOnly. Reads are served at once from the server's own copy, which may lag.
	Stale bool
	// At implies ReadOnly, and selects the volume's content at a snapshot or another Moment.
	At string
	// Backup implies ReadOnly, and opens the volume's backup in the server's archive: the state At, or else the newest
	// state. A reconnect gets the same state. The disk uses only the servers that it was given. Raise Silence if the
	// archive is slow.
	Backup bool
	// TLS is used if it is set; see LoadTLS.
	TLS *tls.Config
	// Silence is how long a request may go unanswered before the disk tries the next server. The timeout
	// doubles with each retry of the request, up to eight times Silence. It starts again whenever an earlier request is
	// answered. 0 means 5 seconds.
	Silence time.Duration
	// Log, if set, reports where the disk is attached and why it waits.
	Log *slog.Logger
}

// defaultSilence is the default of Opener.Silence. It is longer than the servers need to replace a failed master, with
// their default settings.
const defaultSilence = 5 * time.Second

// Errors of Open and of a Disk wrap these.
var (
	// ErrHeld means that another client holds the volume, or that this client may only read it.
	ErrHeld = errors.New("another client holds the volume, or this one may only read it: open it with Takeover or ReadOnly")
	// ErrReplaced means that another program opened the volume later under the same client name. The disk is
	// then unusable.
	ErrReplaced = errors.New("another program of this client's name opened the volume later")
	// ErrLost means that another client has attached the volume since this one opened it, even if that client has left
	// again, or that the volume was rolled back. The disk is then unusable. The error wraps ErrHeld or ErrReplaced too.
	ErrLost = errors.New("this client has lost the volume: another client has attached it, or it was rolled back")
	// ErrNoVolume means that no server has a volume of that name that is visible to this client.
	ErrNoVolume = errors.New("no such volume")
	// ErrReadOnly is returned for a change to a disk opened with ReadOnly or Stale.
	ErrReadOnly = errors.New("opened for reading only")
)

// Open opens a volume for reading and writing. addrs are NBD addresses (configuration key nbd) of any of the
// cluster's servers, such as 10.0.0.1:10809. One is enough: the disk learns those of the volume's copies. See
// Opener for options.
func Open(ctx context.Context, volume string, addrs ...Addr) (*Disk, error) {
	return new(Opener).Open(ctx, volume, addrs...)
}

// Open opens a volume on the first server that serves it. It retries until ctx ends or the servers refuse.
// ctx does not affect the disk after Open returns.
func (o *Opener) Open(ctx context.Context, volume string, addrs ...Addr) (*Disk, error) {
	if !ValidName(volume) {
		return nil, fmt.Errorf("open volume: %q is no volume's name", volume)
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("open volume %s: name at least one server", volume)
	}
	if o.Client != "" && !ValidClient(o.Client) {
		return nil, fmt.Errorf("open volume %s: client %q: want 1 to %d printable characters", volume, o.Client, ClientMax)
	}
	for _, a := range addrs {
		if err := a.Check(); err != nil {
			return nil, fmt.Errorf("open volume %s: %w", volume, err)
		}
	}
	s := newSession(*o, volume, addrs)
	select {
	case <-s.opened:
		return &Disk{s, context.Background()}, nil
	case <-s.ended:
		return nil, fmt.Errorf("open volume %s: %w", volume, s.err)
	case <-ctx.Done():
		err := s.waitError(ctx)
		s.close()
		return nil, fmt.Errorf("open volume %s: %w", volume, err)
	}
}

// LoadTLS loads the files that `blockrepl cert create --for-client NAME` wrote to dir: ca-cert.pem, which verifies
// servers, client-cert.pem and client-key.pem.
func LoadTLS(dir string) (*tls.Config, error) {
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "client-cert.pem"), filepath.Join(dir, "client-key.pem"))
	if err != nil {
		return nil, fmt.Errorf("load certificate: %w", err)
	}
	file := filepath.Join(dir, "ca-cert.pem")
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("load certificate: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("load certificate: %s holds none", file)
	}
	return &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: roots, MinVersion: tls.VersionTLS12}, nil
}

// identity returns a unique client name from which an operator can identify the host and program.
func identity() string {
	host, _ := os.Hostname() // an empty name will do
	var b [4]byte
	rand.Read(b[:])
	return fmt.Sprintf("%s/%s-%s", start(host), start(filepath.Base(os.Args[0])), hex.EncodeToString(b[:]))
}

func start(name string) string { return strings.ToValidUTF8(name[:min(len(name), 50)], "") }

// exportName returns the export name for a new connection. Tenure.Connect adds a writer's token and related options
// later.
func (s *session) exportName() ExportName {
	return ExportName{Volume: s.volume, Client: s.as.Client, ReadOnly: s.as.ReadOnly, Stale: s.as.Stale, Backup: s.as.Backup, At: s.moment(), ID: s.known.ID()}
}

// moment returns the value of ExportName.At for a new connection. For an open backup it is the exact moment that the
// first server chose, so that a reconnect gets the same state. Only session.run may call it.
func (s *session) moment() string {
	if pin := PinOf(s.resolved.Name); pin != "" {
		return pin
	}
	return s.as.At
}

package attach

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// MaxServers is the number of servers that the attach command accepts.
const MaxServers = 16

// Defaults of Options.Timeout, for one connection and for several. With several connections the kernel closes a
// connection whose request is overdue, so that default is longer than the stall that a hung server causes.
const (
	DefaultTimeout        = 200 * time.Millisecond
	DefaultTimeoutSeveral = 3 * time.Second
)

// Options configures Run. Most fields correspond to a flag of `blockrepl attach`, and errors name that flag.
type Options struct {
	Device  string // "/dev/nbd0" or "nbd0"
	Volume  string
	ID      string        // if set, the UUID that the volume of that name must have
	Servers []client.Addr // tried in order
	Client  string        // defaults to the host name

	Takeover bool // take the volume from the client that holds it
	ReadOnly bool

	Connections int // number of connections to the server, one for each of the kernel's queues; 0 means 1

	At         string // snapshot or time to attach read-only; "" attaches the live volume
	Backup     bool   // attach a state from the archive: the one that At names, or else the newest
	AsOf       string // with Backup: read the bucket as it was at this time
	Writable   bool   // with At or Backup: accept writes, and discard them on detach
	ChangesDir string // with Writable: directory for the temporary file that holds the writes

	Timeout time.Duration // delay before the kernel resends unanswered requests after a failover; 0: the default
	Silence time.Duration // an idle connection is closed when its host is silent this long
	GiveUp  time.Duration // requests fail after this long without a server

	Wait bool      // at startup, wait for a server and for the device instead of failing
	Out  io.Writer // receives a line for each state change

	// Ready, if set, is called once the device is attached, in place of the notification to systemd.
	Ready func()
}

// Run attaches the device and reconnects it after every failure. When ctx is cancelled it detaches the
// device, or returns an error if the device is still in use.
func Run(ctx context.Context, o Options) error {
	a := &attachment{Options: o}
	if err := a.check(); err != nil {
		return err
	}
	kernel, err := openNBDKernel()
	if err != nil {
		return err
	}
	defer kernel.close()
	a.kernel = kernel
	if a.Writable {
		return a.runLayered(ctx)
	}
	return a.run(ctx)
}

// Bounds of the options.
const (
	timeoutMin = 100 * time.Millisecond // shorter timeouts keep the kernel busy polling
	timeoutMax = 24 * time.Hour
	silenceMax = 2 * time.Minute // the kernel allows at most 127 keepalive probes, sent one per second
)

// check validates the options, applies defaults and parses the device name.
func (a *attachment) check() (err error) {
	for _, addr := range a.Servers {
		if err := addr.Check(); err != nil {
			return term.Usagef("attach: %w", err)
		}
	}
	if !client.ValidName(a.Volume) {
		return term.Usagef("attach: %q is not a volume's name", a.Volume)
	}
	if a.device, err = parseDevice(a.Device); err != nil {
		return term.Usagef("attach: %w", err)
	}
	if a.Client == "" {
		a.namedByHost = true
		if a.Client, err = os.Hostname(); err != nil {
			return term.Usagef("attach: %w; name this client with --client", err)
		}
	}
	if !client.ValidClient(a.Client) {
		return term.Usagef("attach: --client %q: want 1 to %d printable characters", a.Client, client.ClientMax)
	}
	if m, err := client.ParseMoment(a.At, time.Now()); err == nil {
		a.At = m.String() // pin a relative time, so that reconnects see the same moment
	} else if errors.Is(err, client.ErrUnclearTime) { // refuse it here, because a server in another time zone would accept the ambiguous time
		return term.Usagef("attach: --at: %w", err)
	}
	switch {
	case a.Writable && !a.showsFixedState():
		return term.Usagef("attach: --writable is for --at and --backup; without them a volume is writable")
	case a.AsOf != "" && !a.Backup:
		return term.Usagef("attach: --as-of needs --backup")
	case a.Backup && a.Takeover:
		return term.Usagef("attach: --takeover is for writing to the volume, and --backup for reading its backup")
	case a.Backup && a.several(): // the kernel would close a connection whose read waits for the archive's store
		return term.Usagef("attach: --backup works with one connection; leave out --connections")
	case a.At != "" && a.Takeover:
		return term.Usagef("attach: --takeover is for writing to the volume, and --at for looking back at it")
	case a.Connections < 0 || a.Connections > client.QueuesMax:
		return term.Usagef("attach: --connections %d: want 1 to %d", a.Connections, client.QueuesMax)
	case a.Writable && a.several():
		return term.Usagef("attach: --writable works with one connection; leave out --connections")
	}
	if t := a.Timeout; t != 0 && t < timeoutMin || t > timeoutMax || t%time.Millisecond != 0 {
		return term.Usagef("attach: --request-timeout %s: want whole milliseconds, from %s to %s", term.Duration(t), term.Duration(timeoutMin), term.Duration(timeoutMax))
	}
	if t := a.Silence; t < time.Second || t > silenceMax || t%time.Second != 0 {
		return term.Usagef("attach: --silence %s: want whole seconds, from 1s to %s", term.Duration(t), term.Duration(silenceMax))
	}
	if t := a.GiveUp; t < time.Second || t%time.Second != 0 {
		return term.Usagef("attach: --give-up %s: want whole seconds, at least 1s", term.Duration(t))
	}
	return nil
}

// exportName returns the export name to request on a new connection. It lacks the options, such as the token, that
// client.Tenure adds.
func (a *attachment) exportName() client.ExportName {
	if a.Backup {
		return client.ExportName{Volume: a.Volume, Client: a.Client, Backup: true, At: a.moment(), AsOf: a.AsOf}
	}
	id := a.volumeID()
	if a.At != "" {
		return client.ExportName{Volume: a.Volume, Client: a.Client, At: a.At, ID: id}
	}
	return client.ExportName{Volume: a.Volume, Client: a.Client, ReadOnly: a.ReadOnly, ID: id}
}

// volumeID returns the UUID of the device's volume, or "" if that is not known yet.
func (a *attachment) volumeID() string { return cmp.Or(a.ID, a.known.ID()) }

package nvme

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

// target is the running export of one share.
type target struct {
	kind    *kind
	dir     string
	started gateway.Share // as Start got it

	// kind.mu guards these.
	made      inventory
	wanted    keys  // of the last Update, even if the host entries could not get them
	listening bool  // the port is linked to the subsystem
	stopped   error // why the port must never listen again
}

var _ export.LateListener = (*target)(nil)

// Listener implements export.Export.
func (t *target) Listener() export.Listener {
	return export.Listener{Address: listenAddress(t.started.Address.Addr())}
}

// Listen implements export.LateListener. The socket outlives the address, so it serves again when the address returns.
func (t *target) Listen() error {
	t.kind.mu.Lock()
	defer t.kind.mu.Unlock()
	return t.listenLocked()
}

func (t *target) listenLocked() error {
	if t.stopped != nil || t.listening {
		return t.stopped
	}
	if err := t.kind.link(subsystemPath(t.made.Subsystem), t.made.portLink()); err != nil {
		return fmt.Errorf("listen at %s: %w", t.Listener().Address, err)
	}
	t.listening = true
	return nil
}

// whileClosedLocked closes the targets' ports and connections, calls change, and opens the ports again. Hosts see a lost
// connection, and connect again. If that fails the targets stop, because their subsystems may lack a host.
func whileClosedLocked(targets []*target, change func() error) error {
	var closed []*target
	var err error
	for _, t := range targets {
		if t.listening {
			err = errors.Join(err, t.kind.remove(t.made.portLink()))
			t.listening = false
			closed = append(closed, t)
		}
	}
	if err == nil {
		err = change()
	}
	if err != nil {
		for _, t := range targets {
			t.stopped = err
		}
		return err
	}
	for _, t := range closed {
		// If the address is absent, Listen will be called when it returns.
		if listenErr := t.listenLocked(); listenErr != nil && !errors.Is(listenErr, unix.EADDRNOTAVAIL) {
			t.stopped = listenErr
		}
	}
	return nil
}

// Update implements export.Export. A host that is no longer allowed is disconnected. A new key applies to each host's
// next connection.
func (t *target) Update(_ context.Context, share gateway.Share) error {
	if err := validate(share); err != nil {
		return err
	}
	if share.Target != t.started.Target || share.Address.Addr() != t.started.Address.Addr() || blockSize(share) != blockSize(t.started) {
		return errors.New("the name, the address and the block size of an NVMe share cannot change while it is exported")
	}
	t.kind.mu.Lock()
	defer t.kind.mu.Unlock()
	if t.stopped != nil {
		return t.stopped
	}
	t.wanted = keysOf(share)
	// One host's conflict must keep neither the growth nor another host waiting.
	errs := []error{t.kind.write(filepath.Join(namespacePath(share.Target), "revalidate_size"), "1")}
	for _, host := range share.Initiators {
		errs = append(errs, t.allowLocked(host))
	}
	errs = append(errs, t.forbidOthersLocked(share.Initiators))
	return cmp.Or(t.stopped, errors.Join(errs...))
}

// forbidOthersLocked takes the subsystem away from all but the allowed hosts. nvmet checks a host only when it connects,
// and cannot close the connections of a single host. So all hosts are disconnected, and the allowed ones return.
func (t *target) forbidOthersLocked(allowed []string) error {
	hosts, err := configfs.List(allowedHostsPath(t.made.Subsystem))
	if err != nil {
		return err
	}
	forbidden := slices.DeleteFunc(hosts, func(host string) bool { return slices.Contains(allowed, host) })
	if len(forbidden) == 0 {
		return nil
	}
	return whileClosedLocked([]*target{t}, func() error {
		for _, host := range forbidden {
			if err := t.forbidLocked(host); err != nil {
				return err
			}
		}
		return nil
	})
}

// Check implements export.Export. It notices if another program has removed the export, as `nvmetcli clear` does.
func (t *target) Check() error {
	t.kind.mu.Lock()
	defer t.kind.mu.Unlock()
	if t.stopped != nil {
		return t.stopped
	}
	enabled, err := configfs.Read(filepath.Join(namespacePath(t.made.Subsystem), "enable"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	ownsPort, err := t.made.ownsPort()
	switch {
	case err != nil:
		return err
	case enabled != "1":
		return fmt.Errorf("another program has disabled or removed the namespace of %s", t.made.Subsystem)
	case !ownsPort || t.listening && !exists(t.made.portLink()):
		return fmt.Errorf("another program has closed or removed the port of %s", t.made.Subsystem)
	}
	return nil
}

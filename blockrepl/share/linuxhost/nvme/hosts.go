package nvme

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
)

const (
	hostsDir          = configfs.Root + "/nvmet/hosts"
	hostKeyFile       = "dhchap_key"
	controllerKeyFile = "dhchap_ctrl_key"
	// probeHost is an entry that exists for a moment, and shows which attributes this kernel's entries have.
	probeHost = "blockrepl-probe"
)

func hostPath(host string) string { return filepath.Join(hostsDir, host) }

func (t *target) hostLink(host string) string {
	return filepath.Join(allowedHostsPath(t.started.Target), host)
}

// checkHostsLocked returns why the share's hosts cannot get the share's keys.
func (k *kind) checkHostsLocked(share gateway.Share) error {
	wanted := keysOf(share)
	if wanted != (keys{}) {
		if err := k.checkAuthenticationLocked(); err != nil {
			return err
		}
	}
	for _, host := range share.Initiators {
		if _, err := k.planLocked(host, share.Target, wanted); err != nil {
			return err
		}
	}
	return nil
}

func (k *kind) checkAuthenticationLocked() error {
	if k.hasKeys == nil {
		if err := configfs.Make(hostPath(probeHost)); err != nil {
			return err
		}
		hasKeys := exists(filepath.Join(hostPath(probeHost), hostKeyFile))
		if err := configfs.Remove(hostPath(probeHost)); err != nil {
			return err
		}
		k.hasKeys = &hasKeys
	}
	if !*k.hasKeys {
		return errors.New("the share has a secret, but this kernel's nvmet lacks DH-HMAC-CHAP (CONFIG_NVME_TARGET_AUTH)")
	}
	return nil
}

// planLocked looks at a host's entry, and decides how it gets the keys that a subsystem wants.
func (k *kind) planLocked(host, subsystem string, wanted keys) (entryChange, error) {
	entry := hostEntry{name: host, exists: exists(hostPath(host)), isOurs: k.ownsHostLocked(host)}
	var err error
	if entry.keys, err = readKeys(host); err != nil {
		return 0, err
	}
	if entry.exists && entry.keys != wanted { // only then is the search through all subsystems needed
		if entry.others, err = k.otherUsersLocked(host, subsystem); err != nil {
			return 0, err
		}
	}
	return planEntry(entry, wanted)
}

func (k *kind) ownsHostLocked(host string) bool {
	for _, t := range k.targets {
		if slices.Contains(t.made.Hosts, host) {
			return true
		}
	}
	return false
}

// readKeys returns no keys if the entry does not exist, or if the kernel knows none.
func readKeys(host string) (keys, error) {
	hostKey, hostErr := configfs.Read(filepath.Join(hostPath(host), hostKeyFile))
	if errors.Is(hostErr, fs.ErrNotExist) {
		return keys{}, nil
	}
	controllerKey, controllerErr := configfs.Read(filepath.Join(hostPath(host), controllerKeyFile))
	return keys{host: hostKey, controller: controllerKey}, errors.Join(hostErr, controllerErr)
}

func (k *kind) otherUsersLocked(host, own string) ([]entryUser, error) {
	subsystems, err := configfs.List(subsystemsDir)
	if err != nil {
		return nil, err
	}
	shares := map[string]entryUser{}
	for _, t := range k.targets {
		shares[t.started.Target] = entryUser{volume: t.started.Volume, wanted: t.wanted}
	}
	var users []entryUser
	for _, subsystem := range subsystems {
		if subsystem != own && exists(filepath.Join(allowedHostsPath(subsystem), host)) {
			user := shares[subsystem]
			user.subsystem = subsystem
			users = append(users, user)
		}
	}
	return users, nil
}

// allowLocked lets a host connect. The entry gets its keys first, so that the host is never let in without them.
func (t *target) allowLocked(host string) error {
	k := t.kind
	if t.wanted != (keys{}) {
		if err := k.checkAuthenticationLocked(); err != nil {
			return err
		}
	}
	change, err := k.planLocked(host, t.started.Target, t.wanted)
	if err != nil {
		return err
	}
	if err := t.listHostLocked(host, change); err != nil {
		return err
	}
	switch change {
	case makeEntry, setKeys:
		err = k.writeKeys(host, t.wanted)
	case replaceEntry:
		err = k.replaceEntryLocked(host, t.wanted)
	}
	if err != nil || exists(t.hostLink(host)) {
		return err
	}
	return k.link(hostPath(host), t.hostLink(host))
}

// listHostLocked adds a host's entry to the inventory unless it is another program's, and makes the entry if it is new.
func (t *target) listHostLocked(host string, change entryChange) error {
	add := func(made *inventory) {
		if !slices.Contains(made.Hosts, host) {
			made.Hosts = append(made.Hosts, host)
		}
	}
	if change == makeEntry {
		return t.makeListed(hostPath(host), add)
	}
	if !slices.Contains(t.made.Hosts, host) && t.kind.ownsHostLocked(host) {
		return t.editInventory(add)
	}
	return nil
}

func (k *kind) writeKeys(host string, wanted keys) error {
	if wanted.controller != "" {
		if err := k.writeSecret(filepath.Join(hostPath(host), controllerKeyFile), wanted.controller); err != nil {
			return err
		}
	}
	if wanted.host == "" {
		return nil
	}
	return k.writeSecret(filepath.Join(hostPath(host), hostKeyFile), wanted.host)
}

// replaceEntryLocked makes a host's entry again. All subsystems that allow the host are this gateway's.
func (k *kind) replaceEntryLocked(host string, wanted keys) error {
	var users []*target
	var links []string
	for _, t := range k.targets {
		if exists(t.hostLink(host)) {
			users = append(users, t)
			links = append(links, t.hostLink(host))
		}
	}
	return whileClosedLocked(users, func() error {
		if err := k.remove(append(links, hostPath(host))...); err != nil {
			return err
		}
		if err := k.mkdir(hostPath(host)); err != nil {
			return err
		}
		if err := k.writeKeys(host, wanted); err != nil {
			return err
		}
		for _, t := range users {
			if t.stopped != nil { // its withdrawal may be past this link already
				continue
			}
			if err := k.link(hostPath(host), t.hostLink(host)); err != nil {
				return err
			}
		}
		return nil
	})
}

// forbidLocked keeps a host from connecting, and gives up its entry.
func (t *target) forbidLocked(host string) error {
	if err := t.kind.remove(t.hostLink(host)); err != nil || !slices.Contains(t.made.Hosts, host) {
		return err
	}
	if err := t.kind.removeUnusedEntry(host); err != nil {
		return err
	}
	return t.editInventory(func(made *inventory) {
		made.Hosts = slices.DeleteFunc(made.Hosts, func(listed string) bool { return listed == host })
	})
}

// releaseHosts gives up the entries of a share whose subsystem is gone.
func (k *kind) releaseHosts(serial, dir string, made inventory) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, host := range made.Hosts {
		if err := k.removeUnusedEntry(host); err != nil {
			return err
		}
	}
	delete(k.targets, serial)
	made.Hosts = nil // from now on an entry of such a name may be another program's
	return k.save(dir, made)
}

// removeUnusedEntry leaves it to the kernel to know whether a subsystem still allows the host.
func (k *kind) removeUnusedEntry(host string) error {
	if err := k.remove(hostPath(host)); !isInUse(err) {
		return err
	}
	return nil
}

package iscsi

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
)

const (
	// unset is the value by which LIO forgets a name or a secret.
	unset = "NULL"
	// portNumbersTried is how many relative port identifiers a target tries, because each must be unique on the host.
	portNumbersTried = 16
)

// target is the name of one of LIO's iSCSI targets. It has one portal group, with one portal and one LUN.
type target string

func (t target) dir() string { return filepath.Join(lioRoot, "iscsi", string(t)) }

// path returns a path in the portal group.
func (t target) path(names ...string) string {
	return filepath.Join(t.dir(), "tpgt_1", filepath.Join(names...))
}

// create makes the target, without initiators and without a portal.
func (t target) create(store backstore, serial string) error {
	if _, err := os.Stat(t.dir()); err == nil {
		return fmt.Errorf("this host has an iSCSI target %s already, which does not belong to the share", t)
	}
	if err := store.setOwner(t); err != nil {
		return err
	}
	if err := configfs.Make(t.path("lun/lun_0")); err != nil {
		return err
	}
	if err := configfs.Link(string(store), t.path("lun/lun_0/backstore")); err != nil {
		return err
	}
	err := apply(t.path(),
		setting{"attrib/generate_node_acls", "0"},
		setting{"attrib/demo_mode_discovery", "0"}, // discovery shows the target only to its own initiators
		// The pause before an initiator logs in again is the larger of this and its own setting. Without any pause it can reach
		// the port while that is closing, and open-iscsi 2.1.8 never recovers from a reset at the beginning of a login.
		setting{"param/DefaultTime2Wait", "1"})
	if err != nil {
		return err
	}
	return t.enable(serial)
}

// enable derives the relative port identifier from the serial, so that it is the same on every gateway. Kernels before
// Linux 6.4 have no such attribute, and always use 1.
func (t target) enable(serial string) error {
	first, _ := strconv.ParseUint(serial[:3], 16, 16)
	var err error
	for offset := range uint64(portNumbersTried) {
		err = configfs.Write(t.path("rtpi"), strconv.FormatUint(0x8000+first+offset, 10))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err = configfs.Write(t.path("enable"), "1"); err == nil {
			return nil
		}
	}
	return err
}

// admit lets the initiators log in with the secret. It does not disturb running sessions.
func (t target) admit(initiators []string, secret client.ShareSecret) error {
	// In this order, because LIO edits AuthMethod when authentication is set, and cannot remove its only method.
	method := []setting{{"param/AuthMethod", "CHAP"}, {"attrib/authentication", "1"}}
	if secret.User == "" {
		method = []setting{{"attrib/authentication", "0"}, {"param/AuthMethod", "None"}}
	}
	if err := apply(t.path(), method...); err != nil {
		return err
	}
	credentials := []setting{
		{"userid", secret.User}, {"password", secret.Password},
		{"userid_mutual", secret.TargetUser}, {"password_mutual", secret.TargetPassword},
	}
	for _, initiator := range initiators {
		if err := configfs.Make(t.path("acls", initiator, "lun_0")); err != nil {
			return err
		}
		if err := configfs.Link(t.path("lun/lun_0"), t.path("acls", initiator, "lun_0/lun")); err != nil {
			return err
		}
		for _, c := range credentials {
			if err := configfs.WriteSecret(t.path("acls", initiator, "auth", c.name), cmp.Or(c.value, unset)); err != nil {
				return err
			}
		}
	}
	return nil
}

// listen makes the portal in the calling thread's network namespace.
func (t target) listen(address netip.AddrPort) error {
	if err := configfs.Make(t.path("np", address.String())); err != nil {
		return err
	}
	// LIO has one list of portals for all namespaces, and silently reuses one with the same address.
	if err := portalAt(address).CheckFree(); err == nil {
		return fmt.Errorf("another of the kernel's iSCSI targets has the portal %s already", address)
	}
	return nil
}

func (t target) initiators() ([]string, error) { return configfs.List(t.path("acls")) }

// dismiss ends an initiator's sessions, and waits for its requests. LIO drops its registrations without writing its file.
func (t target) dismiss(initiator string) error {
	acl := t.path("acls", initiator)
	return configfs.Remove(acl+"/lun_0/lun", acl+"/lun_0", acl)
}

// check returns an error if the target no longer serves.
func (t target) check(address netip.AddrPort) error {
	for _, path := range []string{t.path("lun/lun_0/backstore"), t.path("np", address.String())} {
		if _, err := os.Lstat(path); err != nil {
			return fmt.Errorf("another program has changed the iSCSI target: %w", err)
		}
	}
	enabled, err := configfs.Read(t.path("enable"))
	if err == nil && enabled != "1" {
		return fmt.Errorf("another program has disabled the iSCSI target %s", t)
	}
	return err
}

// remove removes whatever exists of the target. It waits for the requests that are running.
func (t target) remove() error {
	if enabled, _ := configfs.Read(t.path("enable")); enabled == "1" {
		if err := configfs.Write(t.path("enable"), "0"); err != nil {
			return err
		}
	}
	portals, err := configfs.List(t.path("np"))
	if err != nil {
		return err
	}
	for _, portal := range portals {
		if err := configfs.Remove(t.path("np", portal)); err != nil {
			return err
		}
	}
	initiators, err := t.initiators()
	if err != nil {
		return err
	}
	for _, initiator := range initiators {
		if err := t.dismiss(initiator); err != nil {
			return err
		}
	}
	return configfs.Remove(t.path("lun/lun_0/backstore"), t.path("lun/lun_0"), t.path(), t.dir())
}

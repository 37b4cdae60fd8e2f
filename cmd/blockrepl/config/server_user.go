package config

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"runtime"
	"slices"
	"strconv"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"golang.org/x/sys/unix"
)

// Comes from: check, typed by root, who may use every file. Does: tries the server's keys and directories as the
// server's user. Goes to: the operator.

// UnitUser is the user that the systemd unit runs the server as.
const UnitUser = "blockrepl"

// UnitGroup is the group that the systemd unit runs the server as, and so by default the group of the NBD socket.
const UnitGroup = "blockrepl-clients"

// ServerUser returns the ids with which the server runs: those of its data directory, or before the first start those of
// the systemd unit. ok is false unless this process is root and the server is not.
func (c *Config) ServerUser() (uid, gid int, ok bool) {
	var st unix.Stat_t
	if err := unix.Stat(c.Data, &st); err == nil && st.Uid != 0 {
		return int(st.Uid), int(st.Gid), os.Getuid() == 0
	}
	if _, err := os.Stat("/run/systemd/system"); err != nil || c.Path != DefaultFile || CheckDataFree(c.Data) != nil {
		return 0, 0, false
	}
	uid, gid, err := (&Socket{Owner: UnitUser + ":" + UnitGroup}).OwnerIDs()
	return uid, gid, err == nil && os.Getuid() == 0
}

// CheckAsServerUser returns a problem for each key and directory that the server's user may not use. A server with thin
// pools overrides all permissions, and so has no such problem.
func (c *Config) CheckAsServerUser() []error {
	uid, gid, ok := c.ServerUser()
	if !ok || c.Images != Default().Images || slices.ContainsFunc(c.Disks, func(d Disk) bool { return d.Pool != "" }) {
		return nil
	}
	name, groups := describeUser(uid)
	// Other rules report a disk that hangs.
	found, _ := disks.Look(new(disks.Lookups), c.Source(), reloadCheckWait, func() ([]error, error) {
		result := make(chan []error)
		go func() {
			runtime.LockOSThread() // never unlocked, so that the thread ends with this goroutine
			if err := errors.Join(unix.Setgroups(groups), unix.Setfsgid(gid), unix.Setfsuid(uid)); err != nil {
				result <- nil // as in a container without the capabilities
				return
			}
			result <- c.findForbidden(name)
		}()
		return <-result, nil
	})
	return found
}

// describeUser returns the name and the groups of a user.
func describeUser(uid int) (name string, groups []int) {
	u, err := user.LookupId(strconv.Itoa(uid))
	if err != nil {
		return strconv.Itoa(uid), nil
	}
	ids, _ := u.GroupIds() // then only the server's own group counts
	for _, id := range ids {
		if gid, err := strconv.Atoi(id); err == nil {
			groups = append(groups, gid)
		}
	}
	if u.Username == UnitUser { // the unit adds this group
		if _, disk, err := (&Socket{Owner: ":disk"}).OwnerIDs(); err == nil {
			groups = append(groups, disk)
		}
	}
	return u.Username, groups
}

// findForbidden tries the server's keys and directories with the rights of this thread, whose user has that name.
func (c *Config) findForbidden(name string) (found []error) {
	try := func(verb string, mode uint32, paths ...string) {
		slices.Sort(paths)
		for _, path := range slices.Compact(paths) {
			if path != "" && unix.Faccessat2(unix.AT_FDCWD, path, mode, unix.AT_EACCESS) == syscall.EACCES {
				found = append(found, fmt.Errorf("the server's user %s may not %s %s; type: chown %[1]s %[4]s, and check the directories above it",
					name, verb, path, units.ShellWord(path)))
			}
		}
	}
	keys := []string{c.PeerTLS.Cert, c.PeerTLS.Key, c.PeerTLS.CA, c.Archive.Key}
	if c.NBDTLS.Mode != "off" {
		keys = append(keys, c.NBDTLS.Cert, c.NBDTLS.Key, c.NBDTLS.CA)
	}
	try("read", unix.R_OK, keys...)
	dirs := []string{c.Journal}
	for _, d := range c.Disks {
		dirs = append(dirs, d.Path, d.Journal)
	}
	try("write to", unix.W_OK|unix.X_OK, dirs...)
	return found
}

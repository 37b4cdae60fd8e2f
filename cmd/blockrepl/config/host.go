package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sys/unix"
)

// Comes from: hostRules. Does: inspects this host's data directory, keys and users, read-only. Goes to:
// check, startup and reload.

func findDataDir(s *checker, p *problems) { p.add(checkWritableDir("data", s.Data)) }

// findDataFiles reports the first file in the data directory that this user cannot write, as left by a server
// once run as root.
func findDataFiles(s *checker, p *problems) {
	if !s.dataUsable() {
		return
	}
	for _, dir := range []string{s.Data, s.recordsDir()} {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			p.addf("data %s: %w", s.Data, err)
			return
		}
		for _, e := range entries {
			path := filepath.Join(dir, e.Name())
			if !e.Type().IsRegular() || unix.Access(path, unix.R_OK|unix.W_OK) == nil {
				continue
			}
			name := strconv.Itoa(os.Getuid())
			if u, err := user.Current(); err == nil {
				name = u.Username
			}
			top := s.Data
			if dir != s.Data {
				top = s.journalHome()
			}
			p.addf("data %s: %s is not writable for this user. If the server once ran as another user, stop it, then type: chown -R %s %s", s.Data, path, name, units.ShellWord(top))
			return
		}
	}
}

func findDataInUse(s *checker, p *problems) { p.add(CheckDataFree(s.Data)) }

func findDataIdentity(s *checker, p *problems) {
	if checkWritableDir("data", s.Data) != nil {
		return
	}
	if id, err := record.ParseServerID(s.ID); err == nil { // checkIdentity reports an invalid id
		p.add(datadir.CheckIdentity(s.Data, s.Cluster, id))
	}
}

func findKeyFiles(s *checker, p *problems) {
	_, err := s.NBDTLS.Load()
	p.add(err)
	_, err = s.PeerTLS.Load()
	p.add(err)
}

func findSocketOwner(s *checker, p *problems) {
	_, _, err := s.NBDSocket.OwnerIDs()
	p.add(err)
}

// checkWritableDir checks path or its nearest existing ancestor; the first start creates the rest.
func checkWritableDir(what, path string) error {
	for dir := path; ; dir = filepath.Dir(dir) {
		st, err := os.Stat(dir)
		switch {
		case errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir):
			continue
		case err != nil:
			return fmt.Errorf("%s %s: %w", what, path, err)
		case !st.IsDir():
			return fmt.Errorf("%s %s: %s is not a directory", what, path, dir)
		}
		if err := unix.Access(dir, unix.W_OK|unix.X_OK); err != nil {
			return fmt.Errorf("%s %s: %s is not writable for this user: %w", what, path, dir, err)
		}
		return nil
	}
}

// CheckDataFree returns an error if a running server holds the data directory's lock.
func CheckDataFree(data string) error {
	f, err := os.Open(datadir.LockFile(data))
	if err != nil {
		return nil // no lock file yet; checkWritableDir reports other errors
	}
	defer f.Close()
	if err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("data %s is %w: its server is running. To check what a reload would do: blockrepl check --reload", data, datadir.ErrInUse)
	}
	return nil
}

// OwnerIDs resolves Owner. An id of -1 means unchanged.
func (s *Socket) OwnerIDs() (uid, gid int, err error) {
	uid = -1
	gid = -1
	name, group, _ := strings.Cut(s.Owner, ":")
	if name != "" {
		u, err := user.Lookup(name)
		if err != nil {
			return -1, -1, fmt.Errorf("nbd_socket: owner: %w", err)
		}
		if uid, err = strconv.Atoi(u.Uid); err != nil {
			return -1, -1, fmt.Errorf("nbd_socket: owner %q: %w", name, err)
		}
	}
	if group != "" {
		g, err := user.LookupGroup(group)
		if err != nil {
			return -1, -1, fmt.Errorf("nbd_socket: owner: %w", err)
		}
		if gid, err = strconv.Atoi(g.Gid); err != nil {
			return -1, -1, fmt.Errorf("nbd_socket: group %q: %w", group, err)
		}
	}
	return uid, gid, nil
}

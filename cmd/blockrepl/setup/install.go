package setup

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// User is the user that the systemd unit runs the server as.
const User = config.UnitUser

// keyFiles lists a server's key files in bundle order.
var keyFiles = []string{"ca-cert.pem", "server-cert.pem", "server-key.pem"}

func readKeyFiles(dir string) (all []byte, err error) {
	for _, name := range keyFiles {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		all = append(all, text...)
	}
	return all, nil
}

// absent returns an error if path exists.
func absent(path string) error {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return term.Usagef("%s exists, so this host is set up already, and nothing is overwritten; move it away to start over", path)
	}
	return nil
}

// install writes a configuration and its PEM keys below dir, and gives the disks to the server's user. The configuration
// comes last, so that it never names missing files.
func install(dir, text string, keys []byte, taken []disks.Candidate) error {
	blocks := map[string]*pem.Block{}
	for _, name := range keyFiles { // check that all keys are present before writing any
		blocks[name], keys = pem.Decode(keys)
		if blocks[name] == nil {
			return term.Usagef("setup: %s is missing among the keys", name)
		}
	}
	uid, gid, err := serverUserIDs()
	if err != nil {
		return err
	}
	for i := range taken {
		if err := handOver(&taken[i], uid); err != nil {
			return err
		}
	}
	pki := filepath.Join(dir, "pki")
	if err := errors.Join(makeReadable(dir), makeReadable(pki)); err != nil {
		return err
	}
	for name, block := range blocks {
		mode := fs.FileMode(0o644)
		if strings.Contains(block.Type, "KEY") {
			mode = 0o600
		}
		path := filepath.Join(pki, name)
		if err := cert.WritePEM(path, block.Type, block.Bytes, mode); err != nil {
			return err
		}
		if err := os.Chown(path, uid, gid); err != nil {
			return err
		}
	}
	path := filepath.Join(dir, "blockrepl.toml")
	return errors.Join(os.WriteFile(path, []byte(text), 0o644), os.Chmod(path, 0o644))
}

// makeReadable creates dir so that the server's user can read it, whatever root's umask is. It leaves an existing
// directory unchanged.
func makeReadable(dir string) error {
	if exists(dir) {
		return nil
	}
	return errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o755))
}

// serverUserIDs returns the uid and gid of the user that the systemd unit runs the server as. Without systemd or root
// it returns -1, with which chown leaves the owner unchanged.
func serverUserIDs() (uid, gid int, err error) {
	if os.Getuid() != 0 || !UnderSystemd() {
		return -1, -1, nil
	}
	u, err := user.Lookup(User)
	if err != nil { // packages create the user, but `make install` does not
		out, runErr := exec.Command("systemd-sysusers", "blockrepl.conf").CombinedOutput()
		if u, err = user.Lookup(User); err != nil {
			return 0, 0, fmt.Errorf("there is no user %s for the server, and systemd-sysusers did not make it: %w: %s", User, errors.Join(runErr, err), bytes.TrimSpace(out))
		}
	}
	uid, err = strconv.Atoi(u.Uid)
	if err != nil {
		return 0, 0, err
	}
	gid, err = strconv.Atoi(u.Gid)
	return uid, gid, err
}

// UnderSystemd makes the same check as sd_booted(3).
func UnderSystemd() bool { return exists("/run/systemd/system") }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Comes from: `disk add` and `disk replace`, on the host of a server that is set up. Does: prepares the disk and the
// configuration file. Goes to: the server, which decides by the disk's label whether it uses the disk.

// AddDisk adds the disk at path to cfg and its file, unless the file has it. adopt allows the disk of another server. It
// returns the disk's name.
func AddDisk(cfg *config.Config, path string, adopt, dryRun bool) (name string, err error) {
	d, err := diskAt(path)
	if err != nil {
		return "", err
	}
	foreign := d.Server != "" && (d.Server != cfg.ID || d.Cluster != cfg.Cluster)
	if foreign && !adopt {
		return "", &term.Failure{Code: term.ExitRefused, Err: errors.New(describeUse(d)), Next: "to take the disk over with its images, add --adopt"}
	}
	text, err := config.ReadText(cfg.Path)
	if err == nil && tableAt(cfg, d.Path) == nil {
		text, err = withDisks(text, []disks.Candidate{*d})
	}
	if err != nil {
		return "", err
	}
	next, err := ParseConfig(text)
	if err != nil {
		return "", err
	}
	cfg.Disks = next.Disks
	name = tableAt(cfg, d.Path).Name
	if dryRun {
		return name, nil
	}
	if foreign {
		if err := mark(d.AdoptFile()); err != nil {
			return "", err
		}
	}
	if err := handOver(d, serverUID(cfg)); err != nil {
		return "", err
	}
	return name, rewrite(cfg.Path, text)
}

// ReplaceDisk makes the empty disk at path take the place of the disk that cfg has there. It returns the disk's name.
func ReplaceDisk(cfg *config.Config, path string, dryRun bool) (name string, err error) {
	d, err := diskAt(path)
	if err != nil {
		return "", err
	}
	table := tableAt(cfg, d.Path)
	switch {
	case table == nil:
		return "", &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("%s has no disk at %s", cfg.Path, d.Path),
			Next: "to add one: " + finding.Run("disk add", d.Path).Text}
	case !d.Empty:
		return "", &term.Failure{Code: term.ExitRefused, Err: errors.New(describeUse(d)), Next: "mount the new, empty disk there first"}
	case dryRun:
		return table.Name, nil
	}
	if err := handOver(d, serverUID(cfg)); err != nil {
		return "", err
	}
	return table.Name, mark(d.ReplaceFile())
}

func tableAt(cfg *config.Config, path string) *config.Disk {
	i := slices.IndexFunc(cfg.Disks, func(d config.Disk) bool { return filepath.Clean(d.Path) == path })
	if i < 0 {
		return nil
	}
	return &cfg.Disks[i]
}

// serverUID returns the uid of the server's user, or -1 if that is this user or unknown.
func serverUID(cfg *config.Config) int {
	if uid, _, ok := cfg.ServerUser(); ok {
		return uid
	}
	return -1
}

// mark creates an empty file, unless its name exists. It follows no link that the server's user may have put there.
func mark(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return f.Close()
}

// rewrite replaces the content of a file, and keeps its mode and owner.
func rewrite(path, text string) error {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	old, err := os.Stat(path)
	if err != nil {
		return err
	}
	return atomicfile.Write(filesLike{like: old}, path, []byte(text))
}

// filesLike creates files with the mode and owner of another.
type filesLike struct {
	atomicfile.Host
	like fs.FileInfo
}

// Create implements atomicfile.FS.
func (h filesLike) Create(path string) (*os.File, error) {
	_ = os.Remove(path) // what a crash has left; if it stays, OpenFile fails
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	owner := h.like.Sys().(*syscall.Stat_t)
	if err := errors.Join(f.Chown(int(owner.Uid), int(owner.Gid)), f.Chmod(h.like.Mode().Perm())); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

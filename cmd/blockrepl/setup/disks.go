package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Comes from: setup, join and `disk add`. Does: chooses this host's disks, renders their [[disk]] tables, and gives them
// to the server's user. It formats nothing. Goes to: the server's configuration.

var hostFiles = disks.OS{Files: datadir.OSFiles{}}

// DiskChoice is what the operator has said about a new server's disks. The zero value takes the empty disks at
// config.DisksDir.
type DiskChoice struct {
	Paths []string
	None  bool // keep the copies in the data directory
}

// Choose returns the disks of a new server. It changes nothing.
func (c DiskChoice) Choose(door bool) (taken []disks.Candidate, err error) {
	switch {
	case len(c.Paths) > 0 && (c.None || door):
		return nil, term.Usagef("--disk goes neither with --no-disks nor with a door (proxy), which holds no volumes")
	case c.None || door:
		return nil, nil
	case len(c.Paths) == 0:
		return emptyDisksAt(config.DisksDir)
	}
	for _, path := range c.Paths {
		d, err := diskAt(path)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(taken, *d) {
			taken = append(taken, *d)
		}
	}
	return taken, nil
}

// emptyDisksAt returns the disks that are mounted at root. It refuses to choose if one of them holds files, because those
// may belong to another server or program.
func emptyDisksAt(root string) ([]disks.Candidate, error) {
	found, err := disks.Discover(hostFiles, root)
	if err != nil {
		return nil, &term.Failure{Code: term.ExitUsage, Err: err, Next: "name the server's disks with --disk, or keep the volumes in the data directory with --no-disks"}
	}
	var used, flags []string
	for i := range found {
		flags = append(flags, "--disk "+units.ShellWord(found[i].Path))
		if !found[i].Empty {
			used = append(used, describeUse(&found[i]))
		}
	}
	if len(used) == 0 {
		return found, nil
	}
	return nil, &term.Failure{Code: term.ExitUsage, Err: errors.New(strings.Join(used, ", and ")),
		Next: "name the server's disks, as in " + strings.Join(flags, " ") + ", or keep the volumes in the data directory with --no-disks"}
}

func describeUse(d *disks.Candidate) string {
	if d.Server == "" {
		return d.Path + " is not empty"
	}
	return fmt.Sprintf("%s holds disk %s of server %s in cluster %s", d.Path, d.Name, d.Server, d.Cluster)
}

// diskAt returns the disk at path. It refuses a bare mount point, which would put the copies on the system disk.
func diskAt(path string) (*disks.Candidate, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	d := disks.CandidateAt(hostFiles, path)
	if d == nil {
		return nil, &term.Failure{Code: term.ExitUsage, Err: fmt.Errorf("no disk is mounted at %s", path), Next: "mount the disk there, with nofail in /etc/fstab"}
	}
	return d, nil
}

// withDisks returns the text of a configuration with a [[disk]] table for each of added, and validates it.
func withDisks(text string, added []disks.Candidate) (string, error) {
	cfg, err := ParseConfig(text)
	if err != nil {
		return "", err
	}
	names := []string{disks.Data}
	for _, d := range cfg.Disks {
		names = append(names, d.Name)
	}
	for i := range added {
		name := freeName(&added[i], names)
		names = append(names, name)
		text = fmt.Sprintf("%s\n\n[[disk]]\nname = %q\npath = %q\n", strings.TrimRight(text, "\n"), name, added[i].Path)
	}
	_, err = ParseConfig(text)
	return text, err
}

// freeName names a disk as its label does, or else after its directory.
func freeName(d *disks.Candidate, taken []string) string {
	name := d.Name
	if name == "" {
		name = filepath.Base(d.Path)
	}
	for i := 1; slices.Contains(taken, name) || placement.CheckWord("name", name) != nil; i++ {
		name = fmt.Sprint("disk", i)
	}
	return name
}

// handOver gives a disk's directory to the user uid, and also the files that a server has left there. A uid of -1
// changes nothing.
func handOver(d *disks.Candidate, uid int) error {
	if uid < 0 {
		return nil
	}
	root, err := os.OpenRoot(d.Path) // so that no link on the disk leads elsewhere
	if err != nil {
		return err
	}
	defer root.Close()
	return fs.WalkDir(root.FS(), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case path == "." || strings.HasPrefix(path, "blockrepl-"):
			return errors.Join(err, root.Lchown(path, uid, -1))
		case entry.IsDir():
			return fs.SkipDir
		}
		return nil
	})
}

// DiskPaths returns the directories of this host's disks.
func (p *Plan) DiskPaths() (paths []string) {
	for _, d := range p.Disks {
		paths = append(paths, d.Path)
	}
	return paths
}

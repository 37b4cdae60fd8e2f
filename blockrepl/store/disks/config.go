package disks

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// Data is the name of the disk that every server has: its data directory, or the thin pool that the configuration key
// "images" names.
const Data = placement.DefaultDisk

// Max bounds the disks of a server.
const Max = 64

// Config describes a disk. Exactly one of Path and Pool is set.
type Config struct {
	Name string
	Path string // a directory, clean and absolute
	Pool lvm.Name
	Tags []string
	// Journal is a directory on a faster disk for the logs of this disk's copies, or "". Only a directory has one.
	Journal string
	// Store names the disk whose store has the logs of a thin pool's copies; "" means the data directory.
	Store string
	// StoreFor lists the images at the operator's paths, such as raw devices, that use this directory's store. They are clean.
	StoreFor []string
	// Overcommit limits the total size of the volumes on this disk, as a multiple of the disk's size. If it is nil, the
	// server's limit applies.
	Overcommit *float64
}

// Place returns the directory, or the pool as lvm:GROUP/POOL.
func (c *Config) Place() string {
	if c.Pool.IsZero() {
		return c.Path
	}
	return c.Pool.Setting()
}

// CheckConfig returns the problems of a server's disks that do not depend on the host. data describes the disk Data.
func CheckConfig(list []Config, data Config) (problems []error) {
	if len(list) > Max {
		return []error{fmt.Errorf("%d disks, at most %d are allowed", len(list), Max)}
	}
	names := map[string]bool{}
	places := map[string]string{}
	for _, c := range list {
		err := cmp.Or(c.check(data), c.checkStore(list, data), c.checkStoreFor(list, data))
		switch other, taken := places[c.Place()]; {
		case err != nil:
		case names[c.Name]:
			err = errors.New("is listed twice")
		case taken:
			err = fmt.Errorf("%s is also the place of disk %s: give each disk its own", c.Place(), other)
		}
		names[c.Name], places[c.Place()] = true, c.Name
		if err != nil {
			problems = append(problems, fmt.Errorf("disk %q: %w", c.Name, err))
		}
	}
	return problems
}

func (c *Config) check(data Config) error {
	if err := placement.CheckWord("name", c.Name); err != nil {
		return err
	}
	switch {
	case c.Name == Data:
		return errors.New("that name stands for the data directory: choose another")
	case (c.Path == "") == c.Pool.IsZero():
		return errors.New(`set either path = "DIRECTORY" or pool = "GROUP/POOL"`)
	case c.Path == "" && c.Pool == data.Pool:
		return fmt.Errorf("the key images names thin pool %s too: remove that key", c.Pool)
	case c.Path == "":
	case !filepath.IsAbs(c.Path):
		return fmt.Errorf("path %q: must be absolute", c.Path)
	case strings.HasPrefix(c.Path+"/", data.Path+"/"):
		return fmt.Errorf("path %s: the server keeps its own files there; name another directory", c.Path)
	}
	return placement.CheckTags(c.Tags)
}

// checkStore checks the keys that say where the logs of the disk's copies lie.
func (c *Config) checkStore(list []Config, data Config) error {
	isStore := func(other Config) bool { return other.Name == c.Store && other.Path != "" }
	switch {
	case c.Path == "" && c.Journal != "":
		return errors.New(`a thin pool has no journal of its own: remove the key journal, and name a disk with a path in store = "DISK"`)
	case c.Path != "" && c.Store != "":
		return errors.New(`only a thin pool has the key store: remove it, or set journal = "DIRECTORY"`)
	case c.Store != "" && c.Store != Data && !slices.ContainsFunc(list, isStore):
		return fmt.Errorf("store %q: want the name of a [[disk]] table with a path, or %q", c.Store, Data)
	case c.Journal == "":
	case !filepath.IsAbs(c.Journal):
		return fmt.Errorf("journal %q: must be absolute", c.Journal)
	case strings.HasPrefix(c.Journal+"/", data.Path+"/"), strings.HasPrefix(c.Journal+"/", datadir.JournalDir(filepath.Dir(data.Path))+"/"):
		return fmt.Errorf("journal %s: the server keeps its own files there; name another directory", c.Journal)
	}
	return nil
}

func (c *Config) checkStoreFor(list []Config, data Config) error {
	for _, path := range c.StoreFor {
		first := list[slices.IndexFunc(list, func(other Config) bool { return slices.Contains(other.StoreFor, path) })]
		switch {
		case c.Path == "":
			return errors.New("a thin pool has no store: move the key store_for to a disk with a path")
		case !filepath.IsAbs(path) || filepath.Dir(path) == data.Path:
			return fmt.Errorf("store_for %q: want the absolute path of an image outside the data directory", path)
		case first.Name != c.Name:
			return fmt.Errorf("store_for %q: disk %s lists it too", path, first.Name)
		}
	}
	return nil
}

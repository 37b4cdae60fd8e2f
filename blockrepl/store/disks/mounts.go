package disks

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/moby/sys/mountinfo"
)

// Comes from: the probe, and check. Does: notices a directory that is taken for a disk while that disk is not mounted,
// and a later mount that hides its images. Goes to: the disk's state, and the log.

// MountTables names the files that say what should be mounted, and what is. The zero value names none.
type MountTables struct{ Wanted, Present string }

// HostMounts names this host's fstab and its table of current mounts.
var HostMounts = MountTables{"/etc/fstab", "/proc/self/mountinfo"}

// unmounted returns a mount point at or above dir that fstab lists, but at which nothing is mounted. It returns "" if
// there is none.
func (m MountTables) unmounted(dir string) string {
	wanted, _ := os.ReadFile(m.Wanted) // a container has no fstab
	present, err := os.Open(m.Present)
	if err != nil {
		return ""
	}
	defer present.Close()
	mounts, err := mountinfo.GetMountsFromReader(present, nil)
	if err != nil {
		return ""
	}
	for _, point := range mountPoints(string(wanted)) {
		if point == "/" || !strings.HasPrefix(dir+"/", point+"/") {
			continue // skip it before EvalSymlinks, which would block on an unrelated disk that hangs
		}
		real, err := filepath.EvalSymlinks(point)
		if err == nil && !slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return m.Mountpoint == real }) {
			return point
		}
	}
	return ""
}

// CheckMounted returns an error if dir lies below a mount point of fstab at which nothing is mounted.
func (m MountTables) CheckMounted(dir string) error {
	if point := m.unmounted(dir); point != "" {
		return errors.New(m.notMounted(point))
	}
	return nil
}

func (m MountTables) notMounted(point string) string {
	return fmt.Sprintf("%s has a line for %s, but nothing is mounted there", m.Wanted, point)
}

// mountPoints returns the mount points that the text of fstab(5) lists.
func mountPoints(table string) (paths []string) {
	for line := range strings.Lines(table) {
		if fields := strings.Fields(line); len(fields) > 1 && !strings.HasPrefix(fields[0], "#") {
			paths = append(paths, filepath.Clean(strings.ReplaceAll(fields[1], `\040`, " ")))
		}
	}
	return paths
}

// judgeWithMounts decides like judge whether dir holds the wanted disk. In addition it detects a mount that is missing,
// or that hides the disk's images.
func (s *Set) judgeWithMounts(want label, dir string, seen *dirContent, others map[string]string) verdict {
	v := judge(want, dir, seen, others)
	switch {
	case v.relabel && v.id == "": // dir would be labeled as a new, empty disk
		if point := s.o.Mounts.unmounted(dir); point != "" {
			return verdict{Condition: Condition{Missing, s.o.Mounts.notMounted(point),
				finding.Advise("mount %s, or remove that line", units.ShellWord(point))}}
		}
	case v.State == Missing && slices.Contains(s.readBare(), want.ID):
		if point := s.coveringMount(dir); point != "" {
			return verdict{Condition: Condition{Missing,
				fmt.Sprintf("the disk's images were made while nothing was mounted at %s, and are now hidden beneath the file system that is mounted there", point),
				finding.Advise("stop the server, and copy the images onto that file system: umount %[1]s && mv %[1]s %[2]s && mkdir %[1]s && mount %[1]s && cp -a --sparse=always %[2]s/. %[1]s",
					units.ShellWord(point), units.ShellWord(point+".old"))}}
		}
	}
	return v
}

// fileSystemOf returns the id of the file system that holds dir. It returns 0 if dir does not exist, or the id is
// unknown.
func (s *Set) fileSystemOf(dir string) uint64 {
	space, _ := s.o.Host.Space(dir)
	return space.FileSystem
}

// sharedWith returns "the data directory" or "the operating system" if that lies on the given file system, and
// otherwise "".
func (s *Set) sharedWith(fileSystem uint64) string {
	switch fileSystem {
	case 0:
		return ""
	case s.fileSystemOf(s.o.DataDir):
		return "the data directory"
	case s.fileSystemOf("/"):
		return "the operating system"
	}
	return ""
}

// coveringMount returns the mount point of the file system that holds dir, or would hold dir if it existed. It returns
// "" if that file system also holds the data directory or the operating system.
func (s *Set) coveringMount(dir string) string {
	for dir != "/" && s.fileSystemOf(dir) == 0 {
		dir = filepath.Dir(dir)
	}
	fileSystem := s.fileSystemOf(dir)
	if fileSystem == 0 || s.sharedWith(fileSystem) != "" {
		return ""
	}
	for dir != "/" && s.fileSystemOf(filepath.Dir(dir)) == fileSystem {
		dir = filepath.Dir(dir)
	}
	return dir
}

// bareDisksFile is the file DATA/bare-disks. It lists the disks that had no file system of their own when they last worked.
type bareDisksFile struct {
	IDs []string `json:"ids"`
}

func (s *Set) barePath() string { return filepath.Join(s.o.DataDir, "bare-disks") }

// readBare returns the ids of the disks that had no file system of their own when they last worked. It returns nil if
// DATA/bare-disks is unreadable, because only advice to the operator depends on the file.
func (s *Set) readBare() []string {
	if m, _ := ReadSealed[bareDisksFile](s.o.Host, s.barePath()); m != nil {
		return m.IDs
	}
	return nil
}

// noteMount is called when a disk begins to work. It warns if the disk has no file system of its own, and remembers that.
func (s *Set) noteMount(d *disk, c *Config, fileSystem uint64) {
	shared := s.sharedWith(fileSystem)
	bare := shared != "" && s.fileSystemOf(filepath.Dir(c.Path)) == fileSystem
	if bare {
		s.o.Logger.Warn("a disk is a directory on the file system of "+shared+", and fills and fails with it; is its drive mounted?", "disk", c.Name, "path", c.Path)
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	was := s.readBare()
	own := s.idOf(d)
	var now []string
	for _, r := range s.entriesOf(s.disks) {
		if r.ID == own && bare || r.ID != own && slices.Contains(was, r.ID) {
			now = append(now, r.ID)
		}
	}
	if slices.Equal(was, now) {
		return
	}
	if err := WriteSealed(s.o.Host, s.barePath(), bareDisksFile{now}); err != nil {
		s.o.Logger.Warn("the list of disks without a file system of their own is not saved, because the data directory could not be written", "err", err)
	}
}

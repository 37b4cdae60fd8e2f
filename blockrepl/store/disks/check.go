package disks

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: the commands check and report, and a reload. Does: compares the configuration, the data directory and
// the disks, and changes nothing. Goes to: the operator.

// checkWait bounds the wait for all disks.
const checkWait = 10 * time.Second

// CheckRemoval returns an error for each disk that holds images and is not in list. It reads only the data directory.
func CheckRemoval(o Options, list []Config) (problems []error) {
	known, err := readDiskEntries(o.Host, o.DataDir)
	if err != nil {
		return []error{err}
	}
	for _, r := range known {
		if err := newSet(o).mayChange(r, list); err != nil {
			problems = append(problems, err)
		}
	}
	return problems
}

// Check inspects the disks in list without changing them. It returns a problem for each disk that a server would refuse
// to use, and notes for the operator about the other disks.
func Check(o Options, list []Config) (problems []error, notes []string) {
	s := newSet(o)
	known, _ := readDiskEntries(o.Host, o.DataDir) // CheckRemoval reports this error
	for _, c := range list {
		d := s.newDisk(c)
		if i := slices.IndexFunc(known, func(r diskEntry) bool { return r.Name == c.Name }); i >= 0 {
			d.ID = known[i].ID
		}
		s.disks = append(s.disks, d)
	}
	answers := make([]chan inspection, len(list))
	for i, d := range s.disks {
		answers[i] = make(chan inspection, 1)
		go func() { answers[i] <- s.inspect(d) }() // the goroutine is abandoned if the disk hangs
	}
	end := time.Now().Add(checkWait)
	data := inspection{}
	data.Space, _ = o.Host.Space(o.DataDir) // the data directory may not exist yet
	on := map[uint64]string{s.fileSystemOf("/"): "the operating system"}
	on[data.FileSystem] = "the data directory"
	for i, d := range s.disks {
		found := inspection{Condition: Condition{Hung, d.Place() + " does not answer", finding.Manual("look for the cause in the kernel's log")}}
		select {
		case found = <-answers[i]:
		case <-time.After(max(time.Until(end), tryTimeout)):
		}
		if found.State != OK {
			problems = append(problems, fmt.Errorf("%w; %s", &Error{d.Name, found.Condition}, found.Next.Text))
			continue
		}
		if other := on[found.FileSystem]; other != "" && found.FileSystem != 0 {
			notes = append(notes, fmt.Sprintf("disk %s is on the same file system as %s, and fails with it; is %s mounted?", d.Name, other, d.Path))
		} else {
			on[found.FileSystem] = "disk " + d.Name
		}
		if found.logsWith != "" {
			notes = append(notes, fmt.Sprintf("the journal of disk %s is on the same file system as %s, and fails with it; is %s mounted?", d.Name, found.logsWith, d.Journal))
		}
		for _, path := range found.strays {
			notes = append(notes, fmt.Sprintf("%s is from another data directory, and may be the last image of its volume; `%v` says what to do with it", path, finding.Run("status")))
		}
		if found.hint != "" {
			notes = append(notes, found.hint)
		}
	}
	return problems, notes
}

type inspection struct {
	Condition
	Space
	strays   []string // images that the data directory has no link to, as after its loss
	hint     string   // a note for the operator about the store, or about another server's images in the pool
	logsWith string   // what else lies on the file system of the key journal; see sharedWith
}

func (s *Set) inspect(d *disk) (found inspection) {
	found.State = OK
	if d.lvm != nil {
		if err := d.lvm.CheckPool(); err != nil {
			found.Condition = Condition{Missing, err.Error(), finding.Manual("see docs/servers/lvm.md")}
		} else if err := s.checkPoolID(d, d.lvm); err != nil {
			found.Condition = s.failure(&d.Config, err)
		}
		_, found.hint, _ = d.lvm.Images()
		return found
	}
	want, others := s.expected(d)
	seen, err := readDiskDir(s.o.Host, d.Path)
	v := s.judgeDir(want, d.Path, &seen, others)
	if err == nil && v.State == "" {
		err = s.o.Host.Writable(d.Path)
	}
	if err == nil && v.State == "" && s.o.InspectStore != nil {
		found.hint, err = s.o.InspectStore(d.Config, v.id)
	}
	switch {
	case err != nil:
		return inspection{Condition: s.failure(&d.Config, err)}
	case v.State != "":
		return inspection{Condition: v.Condition}
	}
	found.Space, _ = s.o.Host.Space(d.Path) // the result is only used for a note
	if d.Journal != "" && s.fileSystemOf(d.Journal) != found.FileSystem {
		found.logsWith = s.sharedWith(s.fileSystemOf(d.Journal))
	}
	names, _ := s.o.Host.List(imageDirOf(d.Path, v.id))
	linked := map[string]bool{}
	for path, l := range s.scan() {
		linked[l.file()] = linked[l.file()] || !isFound(path)
	}
	for _, name := range slices.Sorted(slices.Values(names)) {
		if !linked[name] && strings.HasSuffix(name, ".img") {
			found.strays = append(found.strays, filepath.Join(imageDirOf(d.Path, v.id), name))
		}
	}
	return found
}

// Remembered returns the names, paths and ids of the directories that a data directory has used as disks at its last run.
func Remembered(files datadir.Files, data string) (list []Disk, err error) {
	known, err := readDiskEntries(files, data)
	for _, r := range known {
		if c := r.config(); c.Path != "" && r.ID != "" {
			list = append(list, Disk{Config: c, ID: r.ID})
		}
	}
	return list, err
}

// Describe lists the disks that a data directory remembers and its links to images, one per line. It reads only the
// data directory.
func Describe(host Host, data string) (string, error) {
	known, err := readDiskEntries(host, data)
	var lines, links []string
	for _, r := range known {
		lines = append(lines, fmt.Sprintf("disk %s: id %q at %q, draining %v, former ids %v\n", r.Name, r.ID, r.Place, r.Draining, r.Former))
	}
	for path, l := range newSet(Options{Host: host, DataDir: data}).scan() {
		if l.outlives() {
			links = append(links, fmt.Sprintf("%s -> %s\n", filepath.Base(path), l.target))
		}
	}
	slices.Sort(links)
	return strings.Join(append(lines, links...), ""), err
}

// NameIn returns the name, as used in commands, of the volume whose handle (its path in DATA/images) is given. list
// holds the catalog's entries.
func NameIn(list []datadir.Entry, data, handle string) string {
	for _, e := range list {
		switch path := e.Path(data); {
		case e.IsRemoved() && e.Aside(path) == handle:
			return e.Aside(e.Name)
		case !e.IsRemoved() && path == handle:
			return e.Name
		}
	}
	return strings.TrimSuffix(filepath.Base(handle), ".img")
}

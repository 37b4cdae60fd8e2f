package disks

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
)

// Comes from: the probe, and check. Does: reads and writes a disk's label and the data directory's list of disks,
// and compares the two. Goes to: the disk's state.

const (
	formatVersion = 1
	labelName     = "blockrepl-disk.json"
	// markerName is the file that the operator creates on a disk, to confirm that it replaces the disk that was mounted
	// at the same path.
	markerName = "blockrepl-replace"
	// adoptName is the file that the operator creates on another server's disk, to hand the disk and its images over to
	// this server.
	adoptName = "blockrepl-adopt"
	dirPrefix = "blockrepl-"
	// fileMax bounds the size of a label, of a description and of DATA/disks, in bytes.
	fileMax = 1 << 20
	// formerMax bounds how many ids of replaced disks are remembered under one disk name.
	formerMax = 8
)

var (
	validID    = regexp.MustCompile(`^[0-9a-f]{12}$`)
	errDamaged = errors.New("is damaged")
)

// label is the content of DIR/blockrepl-disk.json, which identifies the disk that is mounted at DIR.
type label struct {
	Cluster string `json:"cluster"`
	Server  string `json:"server"`
	Name    string `json:"name"`
	ID      string `json:"id"`
}

// disksFile is the content of DATA/disks: the disks that the data directory knows.
type disksFile struct {
	Disks []diskEntry `json:"disks"`
}

// diskEntry is one disk's entry in the file DATA/disks. The disk Data has an entry only while it is draining.
type diskEntry struct {
	Name     string   `json:"name"`
	ID       string   `json:"id,omitempty"` // "" until the disk has been seen
	Place    string   `json:"place,omitempty"`
	Draining bool     `json:"draining,omitempty"`
	Former   []string `json:"former,omitempty"` // the ids of the disks that it has replaced
}

// sealed wraps content with a format version and a checksum. Labels, descriptions and DATA/disks are stored in this
// form.
type sealed[T any] struct {
	Version int    `json:"version"`
	Content T      `json:"content"`
	Sum     string `json:"sum"` // XXH3-64 of the content as compact JSON
}

func seal[T any](content T) sealed[T] {
	return sealed[T]{formatVersion, content, datadir.SumOfJSON(content)}
}

// WriteSealed durably stores content as JSON with a version and a checksum, like a disk's label.
func WriteSealed[T any](files datadir.Files, path string, content T) error {
	return datadir.WriteJSON(files, path, seal(content))
}

// ReadSealed reads a JSON file that WriteSealed wrote, and verifies its checksum. It returns nil if there is no such
// file.
func ReadSealed[T any](files datadir.Files, path string) (*T, error) {
	b, err := logfile.Read(files, path, 0, fileMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return unseal[T](b, path)
}

// unseal decodes b, and verifies its version and checksum. path is only used in errors.
func unseal[T any](b []byte, path string) (*T, error) {
	var s sealed[T]
	switch err := json.Unmarshal(b, &s); {
	case s.Version > formatVersion:
		return nil, fmt.Errorf("%s has version %d, this program knows %d", path, s.Version, formatVersion)
	case err != nil || s.Sum != datadir.SumOfJSON(s.Content):
		return nil, fmt.Errorf("%s %w", path, errDamaged)
	}
	return &s.Content, nil
}

func disksPath(data string) string { return filepath.Join(data, "disks") }

func readDiskEntries(files datadir.Files, data string) ([]diskEntry, error) {
	m, err := ReadSealed[disksFile](files, disksPath(data))
	if errors.Is(err, errDamaged) {
		err = fmt.Errorf("%w: mount all disks, then delete that file; the server reads their labels again", err)
	}
	if m == nil {
		return nil, err
	}
	// Release 0.5.0 could give two disks one id, and left the id of a returned disk among the former ids.
	replaceRepeated(m.Disks)
	forgetReturned(m.Disks)
	return m.Disks, nil
}

// replaceRepeated leaves each id to the first entry that has it. A later entry gets an id that no label has, the same at each
// call. Without any id it would count as a new disk, and would accept an empty mount point.
func replaceRepeated(all []diskEntry) {
	for i, r := range all {
		if holderOf(all[:i], r.ID) != nil {
			all[i].ID = datadir.SumOfJSON(r.Name + r.ID)[:12]
		}
	}
}

// holderOf returns the entry of the disk that has the given id now, or nil. No two disks may have one id, because images
// and stores are found by the id.
func holderOf(all []diskEntry, id string) *diskEntry {
	if i := slices.IndexFunc(all, func(r diskEntry) bool { return r.ID == id }); i >= 0 && id != "" {
		return &all[i]
	}
	return nil
}

// forgetReturned removes the current id of every disk from the former ids of all entries. A replaced disk can return, also
// under another name, and the images on it must then stop counting as lost.
func forgetReturned(all []diskEntry) {
	inUse := func(id string) bool { return holderOf(all, id) != nil }
	for i := range all {
		all[i].Former = slices.DeleteFunc(slices.Clone(all[i].Former), inUse) // a running disk shares the slice
	}
}

func imageDirOf(path, id string) string { return filepath.Join(path, dirPrefix+id) }

// dirContent is the content of a disk's directory: its file names and its label.
type dirContent struct {
	absent  bool // there is no such directory
	names   []string
	label   *label // nil if there is none, or it is damaged
	damaged bool
	unused  []string // without a label: the ids for which Unused is true
}

func readDiskDir(files datadir.Files, dir string) (s dirContent, err error) {
	if s.names, err = files.List(dir); errors.Is(err, fs.ErrNotExist) {
		return dirContent{absent: true}, nil
	} else if err != nil {
		return s, err
	}
	s.label, err = ReadSealed[label](files, filepath.Join(dir, labelName))
	if errors.Is(err, errDamaged) || s.label != nil && !validID.MatchString(s.label.ID) {
		s.label = nil
		s.damaged = true
		err = nil
	}
	for _, name := range s.names {
		if id, ok := strings.CutPrefix(name, dirPrefix); ok && s.label == nil && validID.MatchString(id) && Unused(files, dir, id) {
			s.unused = append(s.unused, id)
		}
	}
	return s, err
}

// StoreFile is the name of the file that marks a disk's store.
const StoreFile = "store.json"

// Unused reports whether the directory of the disk with that id below path has neither an image nor a store. It may still
// have the logs of that disk, which is then mounted elsewhere.
func Unused(files datadir.Files, path, id string) bool {
	names, err := files.List(imageDirOf(path, id))
	return err == nil && !slices.ContainsFunc(names, func(name string) bool { return name == StoreFile || strings.Contains(name, ".img") })
}

// RemoveProbedDir deletes dir if it holds only the file of ProbeDir. Such a directory is harmless, so errors are ignored.
func RemoveProbedDir(files datadir.Files, dir string) {
	_ = files.Remove(filepath.Join(dir, probeName))
	_ = files.Remove(dir)
}

func (s *dirContent) has(name string) bool { return slices.Contains(s.names, name) }

// soleID returns the disk id in the name of the subdirectory for images (blockrepl-ID). It returns "" unless there is
// exactly one such subdirectory in use.
func (s *dirContent) soleID() (id string) {
	for _, name := range s.names {
		if next, ok := strings.CutPrefix(name, dirPrefix); ok && validID.MatchString(next) && !slices.Contains(s.unused, next) {
			if id != "" {
				return ""
			}
			id = next
		}
	}
	return id
}

// verdict says whether a directory may be used as a disk.
type verdict struct {
	Condition
	id      string // the disk's id; "" if it needs a new one
	relabel bool
}

// judge decides whether dir, whose content is s, holds the disk with the label want. want.ID is empty for a disk that
// was never seen. others has the paths or pools of the server's other disks, by name.
func judge(want label, dir string, s *dirContent, others map[string]string) verdict {
	refuse := func(state State, next, format string, args ...any) verdict {
		return verdict{Condition: Condition{state, fmt.Sprintf(format, args...), finding.Manual(next)}}
	}
	mount := fmt.Sprintf("mount disk %s at %s", want.Name, dir)
	l := s.label
	replaces := s.has(markerName)
	switch {
	case s.absent && want.ID == "":
		return refuse(Missing, "mount the disk, or create the directory for the server's user", "%s does not exist", dir)
	case s.absent:
		return refuse(Missing, mount+"; "+ifReplaced(dir), "%s does not exist", dir)
	case l == nil && want.ID != "" && s.has(dirPrefix+want.ID):
		return verdict{id: want.ID, relabel: true}
	case l == nil && s.damaged && !replaces:
		return refuse(Wrong, mount+"; "+ifReplaced(dir), "the label in %s is damaged", dir)
	case l == nil && want.ID != "" && !replaces:
		return refuse(Missing, mount+"; "+ifReplaced(dir), "%s has no label file, like an empty mount point", dir)
	case l == nil:
		return verdict{id: s.soleID(), relabel: true} // reuse the id of images whose disk has lost only its label
	case (l.Cluster != want.Cluster || l.Server != want.Server) && s.has(adoptName):
		return verdict{id: l.ID, relabel: true}
	case l.Cluster != want.Cluster || l.Server != want.Server:
		return refuse(Wrong, ifMoved(dir)+"; otherwise "+pod.Reload(mount+", or correct its path"),
			"%s holds disk %s of server %s in cluster %s", dir, l.Name, l.Server, l.Cluster)
	case l.Name == want.Name && (l.ID == want.ID || want.ID == "" || replaces):
		return verdict{id: l.ID}
	case l.Name == want.Name:
		return refuse(Wrong, mount+"; "+ifReplaced(dir), "%s holds an earlier disk of that name", dir)
	case l.ID == want.ID && replaces: // this disk was labeled under a second name; only the operator knows that it is no old clone
		return verdict{id: l.ID, relabel: true}
	case l.ID == want.ID:
		return refuse(Wrong, fmt.Sprintf("%s; if the directory holds disk %s itself and not a copy of it, type instead: touch %s", pod.Reload(mount+", or correct its path"), want.Name, shellPath(dir, markerName)),
			"%s has the id of disk %s, but is labeled as disk %s", dir, want.Name, l.Name)
	}
	switch at, known := others[l.Name]; {
	case known && want.ID == "":
		return refuse(Wrong, pod.Reload(fmt.Sprintf("give disk %s a directory of its own", want.Name)), "%s holds disk %s, whose path is %s", dir, l.Name, at)
	case known:
		return refuse(Wrong, pod.Reload(fmt.Sprintf("%s and disk %s at %s, or correct their paths", mount, l.Name, at)), "%s holds disk %s", dir, l.Name)
	case want.ID != "" && !replaces:
		return refuse(Wrong, mount+"; "+ifReplaced(dir), "%s holds the former disk %s", dir, l.Name)
	}
	return verdict{id: l.ID, relabel: true}
}

// judgeDir decides like judgeWithMounts whether dir holds the wanted disk. In addition it refuses to give that disk an id
// that another disk of this server has. A lost label, or another server's label, does not show such a conflict.
func (s *Set) judgeDir(want label, dir string, seen *dirContent, others map[string]string) verdict {
	v := s.judgeWithMounts(want, dir, seen, others)
	id := v.id
	if l := seen.label; id == "" && l != nil && *l == (label{want.Cluster, want.Server, want.Name, l.ID}) {
		id = l.ID // the label has this disk's name, but its id may belong to another disk
	}
	if other := holderOf(s.entriesOf(s.all()), id); other != nil && other.Name != want.Name {
		next := pod.Reload(fmt.Sprintf("give disk %s another path, or remove its [[disk]] table; if this is disk %s itself and not a copy of it, also run `touch %[4]s`, set the path of disk %[2]s to %[3]s",
			want.Name, other.Name, dir, shellPath(dir, markerName)))
		return verdict{Condition: Condition{Wrong, fmt.Sprintf("%s holds disk %s, whose path is %s", dir, other.Name, other.Place), finding.Manual(next)}}
	}
	return v
}

func ifReplaced(dir string) string { return "if it is lost, " + howToReplace(dir) }

func howToReplace(dir string) string {
	if pod.Inside() { // the node has no blockrepl, and the pod no root
		return "mount a new disk there for the server's user, and type: touch " + shellPath(dir, markerName)
	}
	return "mount a new disk there, and type as root: " + finding.Run("disk replace", dir).Text
}

func ifMoved(dir string) string {
	if pod.Inside() {
		return "if the disk has moved to this server: touch " + shellPath(dir, adoptName)
	}
	return "if the disk has moved to this server, type as root: " + finding.Run("disk add", dir, "--adopt").Text
}

// shellPath returns the path of a file in dir as one word of a command that the operator is advised to type.
func shellPath(dir, name string) string { return units.ShellWord(filepath.Join(dir, name)) }

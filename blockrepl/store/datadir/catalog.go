package datadir

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the commands that create and remove volumes on a running server. Does: stores the volumes that
// are not in the configuration, one small file each. Goes to: startup and `blockrepl check`.
//
// A volume's file is the same on all its servers, apart from pending work, so a damaged file can be replaced
// with a peer's.

// Entry is a volume that was created or removed by command: the file DATA/volumes/UUID.json.
type Entry struct {
	Version int             `json:"version"`
	Name    string          `json:"name"`
	UUID    record.VolumeID `json:"uuid"`
	// Size and the next fields are the volume's options at its creation. Later changes go to the volume's state in the
	// journal, except for Image.
	Size       int64             `json:"size"`
	Servers    []record.ServerID `json:"servers"`
	Witnesses  []record.ServerID `json:"witnesses,omitempty"`
	Async      []record.ServerID `json:"async,omitempty"`
	OnDegraded string            `json:"on_degraded"`
	Keep       int64             `json:"keep"`
	Shared     bool              `json:"shared,omitempty"`
	Image      string            `json:"image,omitempty"` // absolute, or relative to DATA/images; "" means NAME.img
	// Placement is kept only in the state EntryNew, because the volume's roster has it afterwards.
	Placement roster.Placement `json:"placement,omitzero"`
	// Absent lists the members that the volume is created without. It is neither stored nor sent with the entry;
	// see replica.Config.Absent.
	Absent []roster.Server `json:"-"`
	// Template holds further settings for the volume's creation. It is neither stored nor sent with the entry.
	Template Template `json:"-"`
	// OwnImage is set if the image was created for the volume, and so is deleted with it.
	OwnImage bool `json:"own_image,omitempty"`
	// FromSection is set if a [[volume]] section of the configuration created the volume. Servers identify such volumes
	// by name, and others by uuid.
	FromSection bool `json:"table,omitempty"`
	// Shadows is set if a [[volume]] section of the configuration created the volume, and the volume was removed. The
	// entry is then kept, to stop that section from creating the volume again.
	Shadows bool       `json:"shadows,omitempty"`
	State   EntryState `json:"state"`
	// Removed is when the volume was removed. It is only displayed, and used to find the most recently removed volume.
	Removed time.Time `json:"removed,omitzero"`
	// Left is the remaining retention of a removed volume. It decreases with the server's uptime, so that a wrong clock
	// cannot expire the volume.
	Left time.Duration `json:"left,omitempty"`
	// Change counts removals, restores and renames. The entry with the higher count wins.
	Change uint64 `json:"change,omitempty"`
	// Former lists the volume's earlier names, oldest first. The journal and the peer protocol keep using the
	// first.
	Former []string `json:"former,omitempty"`
	// Also lists the former names under which clients can still attach.
	Also []string `json:"also,omitempty"`
	// Members lists the volume's servers at the last removal, restore or rename.
	Members []record.ServerID `json:"members,omitempty"`
	// Unacked lists the members that had not acknowledged the last removal, restore or rename. Only releases up to
	// 0.3.0 write it.
	Unacked []record.ServerID `json:"tell,omitempty"`
	Sum     string            `json:"sum"` // XXH3-64 of the JSON with an empty sum
}

// Template is what a new volume starts with, beyond the options of an Entry.
type Template struct {
	Source   record.VolumeID `json:"source,omitzero"` // a clone's source volume, if the servers copy it locally
	Settings roster.Settings `json:"settings,omitempty"`
	// DataBytes, unless it is 0, is how much data a restore or a standby will write. Each copy then needs that much
	// free space, instead of the volume's size.
	DataBytes int64 `json:"data_bytes,omitempty"`
	// Recovered is set if the volume's content is a found image: one that another data directory left on a disk of the
	// volume's first server.
	Recovered bool `json:"recovered,omitempty"`
	// Began says where the content of a clone or a recovered volume comes from. The directory records it.
	Began terms.Event `json:"-"`
	// Replaces is the partial volume whose place a finished clone or restore takes. The directory records it.
	Replaces record.VolumeID `json:"-"`
}

// EntryState is a volume's lifecycle state.
type EntryState string

// The states of an entry.
const (
	EntryNew     EntryState = "new"     // being created; removed again unless the creation commits
	EntryLiving  EntryState = "living"  // the creation has committed
	EntryRemoved EntryState = "removed" // the image and the journal's records are kept, under Aside names
	EntryGone    EntryState = "gone"    // deleted for good; the entry may stay to keep a [[volume]] section from recreating it
)

const (
	entryVersion = 1
	entrySuffix  = ".json"
	// formerMax bounds Entry.Former. Beyond it the second oldest name is dropped, because the oldest is still in use.
	formerMax = 16
	// EntriesMax bounds the volumes of a catalog, removed ones included. Package lifecycle refuses a further creation.
	// Load accepts any number, because healing may add more, and a catalog of 0.4.0 had no bound.
	EntriesMax = 4 * VolumesMax
)

// ErrEntry means that a volume's catalog file is damaged.
var ErrEntry = errors.New("the volume's file is damaged")

// Catalog is the directory DATA/volumes.
type Catalog struct {
	dir   string
	files Files
}

// OpenCatalog returns the catalog of a data directory. It need not exist yet.
func OpenCatalog(data string, files Files) *Catalog {
	return &Catalog{dir: filepath.Join(data, "volumes"), files: files}
}

// IsRemoved reports whether the volume has been removed.
func (e *Entry) IsRemoved() bool { return e.State == EntryRemoved || e.State == EntryGone }

// Aside returns name with a suffix from the volume's uuid. A removed volume and its file have such a name while they
// can be restored. It is never a valid name for a live volume.
func (e *Entry) Aside(name string) string { return name + "~" + e.UUID.String()[:8] }

// Path returns the path of the volume's image, given the server's data directory.
func (e *Entry) Path(data string) string {
	switch {
	case e.Image == "":
		return ImageFile(data, e.Name)
	case filepath.IsAbs(e.Image):
		return e.Image
	}
	return filepath.Join(filepath.Dir(ImageFile(data, e.Name)), e.Image)
}

// Rename changes the volume's name. The image keeps its path, because it is in use.
func (e *Entry) Rename(to string) {
	if e.Name == to {
		return
	}
	if e.Image == "" {
		e.Image = filepath.Base(ImageFile("", e.Name))
	}
	e.Former = append(slices.Clone(e.Former), e.Name)
	if len(e.Former) > formerMax {
		e.Former = slices.Delete(e.Former, 1, 2)
	}
	e.Name = to
}

// Names returns the volume's former and current names. A [[volume]] section of the configuration may use any of them.
func (e *Entry) Names() []string { return append(slices.Clone(e.Former), e.Name) }

func (e *Entry) sum() string {
	plain := *e
	plain.Sum = ""
	return SumOfJSON(&plain)
}

func (c *Catalog) path(id record.VolumeID) string {
	return filepath.Join(c.dir, id.String()+entrySuffix)
}

// Put makes or replaces the entry of a volume, durably.
func (c *Catalog) Put(e Entry) error {
	if err := c.files.MkdirAll(c.dir); err != nil {
		return fmt.Errorf("make %s: %w", c.dir, err)
	}
	e.Version = entryVersion
	e.Sum = e.sum()
	return WriteJSON(c.files, c.path(e.UUID), &e)
}

// Drop durably deletes a volume's entry. A missing entry is not an error.
func (c *Catalog) Drop(id record.VolumeID) error {
	err := c.files.Remove(c.path(id))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = c.files.SyncDir(c.dir)
	}
	if err != nil {
		return fmt.Errorf("forget volume %s: %w", id, err)
	}
	return nil
}

// Tidy removes temporary files left by a crash. It must not run concurrently with writes.
func (c *Catalog) Tidy() {
	names, _ := c.files.List(c.dir) // Load reports the error
	for _, name := range names {
		if strings.HasSuffix(name, entrySuffix+atomicfile.TempSuffix) {
			_ = c.files.Remove(filepath.Join(c.dir, name)) // a leftover is harmless
		}
	}
}

// Load reads all entries, sorted by name. A damaged file affects only its volume, and is reported in damaged.
func (c *Catalog) Load() (list []Entry, damaged map[record.VolumeID]error, err error) {
	names, err := c.files.List(c.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, fmt.Errorf("list volumes: %w", err)
	}
	damaged = map[record.VolumeID]error{}
	for _, name := range names {
		var id record.VolumeID
		text, ours := strings.CutSuffix(name, entrySuffix)
		if !ours || id.UnmarshalText([]byte(text)) != nil || id.String() != text {
			continue // a temporary file left by a crash, or an operator's copy
		}
		e, err := c.read(id)
		if err != nil {
			damaged[id] = err
			continue
		}
		list = append(list, e)
	}
	slices.SortFunc(list, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), bytes.Compare(a.UUID[:], b.UUID[:]))
	})
	return list, damaged, nil
}

func (c *Catalog) read(id record.VolumeID) (e Entry, err error) {
	path := c.path(id)
	b, err := readFile(c.files, path)
	if err != nil {
		return e, err
	}
	if err := json.Unmarshal(b, &e); err != nil {
		return e, fmt.Errorf("%w: %s: %w", ErrEntry, path, err)
	}
	switch {
	case e.Version != entryVersion:
		return e, fmt.Errorf("%w: %s has version %d, this program knows %d", ErrEntry, path, e.Version, entryVersion)
	case e.Sum != e.sum():
		return e, fmt.Errorf("%w: %s: its checksum does not match", ErrEntry, path)
	case e.UUID != id:
		return e, fmt.Errorf("%w: %s is the file of volume %s", ErrEntry, path, e.UUID)
	}
	return e, nil
}

// ResolveNames sets the Name of each element of logs to its volume's current name in the catalog. Removed volumes get
// their Aside names, because a live volume may have reused the plain name. It drops no log, and returns all uuids in
// the catalog.
func (c *Catalog) ResolveNames(logs []NamedLog) (known map[record.VolumeID]bool, err error) {
	list, damaged, err := c.Load()
	known = map[record.VolumeID]bool{}
	for id := range damaged {
		known[id] = true
	}
	for i := range list {
		known[list[i].UUID] = true
		for j := range logs {
			if n := &logs[j]; n.Log.Volume() == list[i].UUID && n.Name != list[i].UUID.String() {
				n.Name = list[i].Name
				if list[i].IsRemoved() {
					n.Name = list[i].Aside(n.Name)
				}
			}
		}
	}
	return known, err
}

// IsFormerCopy reports whether the entry describes the stale data that this server kept when it left the volume, rather
// than a volume that was removed.
func (e *Entry) IsFormerCopy() bool { return e.State == EntryRemoved && len(e.Members) == 0 }

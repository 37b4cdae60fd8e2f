package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the configuration's key journal. Does: pairs a data directory with a journal in a directory of
// its own, DIR. Goes to: the server, check and the offline commands, which open the journal.
//
//	DATA/journal.place   names DIR and the pairing's random id; without it the journal is DATA/journal/
//	DATA/journal         a text file, so that programs that do not know DIR cannot create a journal there
//	DIR/owner            the same as journal.place
//	DIR/records/         package journal
//	DIR/lock             held while a server runs
//
// A journal is created in DIR only together with its data directory. From then on both files must have the
// same id, so an unmounted disk, a wrong directory and a copy from before a move are all refused.

// ErrJournalPlace means that a directory does not hold the data directory's journal, or cannot take it.
var ErrJournalPlace = errors.New("the journal is not where it should be")

// placeError is an ErrJournalPlace whose text stands by itself.
type placeError struct{ error }

func (placeError) Is(target error) bool { return target == ErrJournalPlace }

func misplaced(format string, args ...any) error { return placeError{fmt.Errorf(format, args...)} }

// placeFile is the content of journal.place and of owner, as JSON.
type placeFile struct {
	Version int                `json:"version"`
	ID      record.Incarnation `json:"id"`  // drawn at the creation and at each move
	Dir     string             `json:"dir"` // where the journal was last seen
	// Mover is the incarnation of the data directory whose move made this place, or zero. It lets the move
	// recognize its own unfinished copy. The first start clears it in owner.
	Mover record.Incarnation `json:"mover,omitzero"`
	Sum   string             `json:"sum"` // XXH3-64 of the JSON with an empty sum
}

const (
	placeVersion = 1
	ownerName    = "owner"
	recordsName  = "records"
)

func placePath(data string) string { return filepath.Join(data, "journal.place") }

// OwnJournalDir returns the key journal as a clean path, or "" if it selects the data directory.
func OwnJournalDir(data, key string) string {
	if key == "" || filepath.Clean(key) == JournalDir(data) {
		return ""
	}
	return filepath.Clean(key)
}

// RecordsDir returns the directory of package journal for the keys data and journal.
func RecordsDir(data, key string) string {
	if dir := OwnJournalDir(data, key); dir != "" {
		return filepath.Join(dir, recordsName)
	}
	return JournalDir(data)
}

// FindJournal returns the directory of package journal for a stopped server, wherever that keeps it.
func FindJournal(files Files, data string) (string, error) {
	p, err := readPlace(files, placePath(data))
	if err != nil || p == nil {
		return JournalDir(data), err
	}
	return RecordsDir(data, p.Dir), p.checkOwner(files, data, p.Dir)
}

// CheckJournal returns ErrJournalPlace if a start with the keys data and journal would. It changes nothing.
func CheckJournal(data, key string) error {
	_, err := checkPlace(OSFiles{}, data, OwnJournalDir(data, key))
	return err
}

// checkPlace compares dir, which is "" for the data directory, with the recorded place. It returns that
// place, or nil if there is none.
func checkPlace(files Files, data, dir string) (*placeFile, error) {
	p, err := readPlace(files, placePath(data))
	switch {
	case err != nil || p == nil && dir == "":
		return nil, err
	case p == nil:
		return nil, checkNew(files, data, dir)
	case dir == "":
		return nil, misplaced("the journal of %s is in %s: set journal = %q, or move it back: blockrepl journal move %s %s", data, p.Dir, p.Dir, data, JournalDir(data))
	}
	if err := p.checkOwner(files, data, dir); err != nil {
		return nil, err
	}
	if _, err := files.List(JournalDir(data)); err == nil {
		return nil, misplaced("a move of the journal was interrupted; finish it: blockrepl journal move %s %s", data, p.Dir)
	}
	return p, nil
}

// checkNew returns an error unless a journal may be created in dir.
func checkNew(files Files, data, dir string) error {
	names, err := files.List(data)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("list data directory: %w", err)
	case slices.Contains(names, filepath.Base(JournalDir(data))):
		return misplaced("the journal is in %s, not in %s; move it while the server is stopped: blockrepl journal move %s %s", JournalDir(data), dir, data, dir)
	case slices.Contains(names, filepath.Base(identityPath(data))):
		return misplaced("%s has been used, and its journal is missing: put that back into %s, then type: blockrepl journal move %s %s. %s", data, JournalDir(data), data, dir, ifLost)
	}
	return checkVacant(files, dir)
}

const ifLost = "If the journal is lost, start with an empty data directory and an empty journal directory"

// checkVacant returns an error unless dir exists and holds no more than an interrupted creation leaves.
func checkVacant(files Files, dir string) error {
	names, err := files.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return misplaced("journal directory %s does not exist: mount its disk, or make it for the server's user", dir)
	}
	if err != nil {
		return fmt.Errorf("journal directory: %w", err)
	}
	for _, name := range names {
		switch name {
		case "lost+found", filepath.Base(LockFile(dir)), ownerName, ownerName + atomicfile.TempSuffix:
		case recordsName:
			if inside, err := files.List(filepath.Join(dir, name)); err != nil || len(inside) > 0 {
				return misplaced("journal directory %s holds another journal: mount the data directory that belongs to it, name another directory, or empty it if that data directory is lost", dir)
			}
		default:
			return misplaced("journal directory %s is not empty, it has %q: name a directory of its own", dir, name)
		}
	}
	return nil
}

// checkOwner returns an error unless dir holds the journal of place p.
func (p *placeFile) checkOwner(files Files, data, dir string) error {
	owner, err := readPlace(files, filepath.Join(dir, ownerName))
	if err != nil {
		return err
	}
	if owner != nil && owner.ID == p.ID {
		if _, err := files.List(filepath.Join(dir, recordsName)); err != nil {
			return misplaced("the journal in %s: %v. %s", dir, err, ifLost)
		}
		return nil
	}
	has := "no journal"
	if owner != nil {
		has = "another journal, or an old copy"
	}
	if dir != p.Dir {
		return misplaced("%s holds %s; the journal of %s was last in %s: correct the key journal in the configuration, or move the journal: blockrepl journal move %s %s", dir, has, data, p.Dir, data, dir)
	}
	return misplaced("%s holds %s: mount the disk with the journal of %s. %s", dir, has, data, ifLost)
}

// openPlace checks the place of the journal, and pairs a new data directory with dir. It must precede the
// creation of the identity, which marks the data directory as used.
func openPlace(o *Options, dir string) error {
	p, err := checkPlace(o.Files, o.Dir, dir)
	if err == nil && p != nil {
		err = markUsed(o.Files, dir)
	}
	if err != nil {
		return err
	}
	if p == nil {
		p = &placeFile{ID: o.Draw(), Dir: dir}
		if err := p.prepare(o.Files); err != nil {
			return err
		}
	} else if p.Dir == dir {
		return barDefault(o.Files, o.Dir)
	}
	p.Dir = dir // the disk may be mounted elsewhere now
	if err := p.write(o.Files, placePath(o.Dir)); err != nil {
		return err
	}
	return barDefault(o.Files, o.Dir)
}

// markUsed keeps later moves from taking the journal in dir for an unfinished copy. A backup of the data
// directory from before the move has the same incarnation, and its move would delete the newer journal.
func markUsed(files Files, dir string) error {
	path := filepath.Join(dir, ownerName)
	owner, err := readPlace(files, path)
	if owner == nil || owner.Mover.IsZero() {
		return err
	}
	owner.Mover = record.Incarnation{}
	return owner.write(files, path)
}

// prepare readies the place's directory for a journal.
func (p *placeFile) prepare(files Files) error {
	if err := p.write(files, filepath.Join(p.Dir, ownerName)); err != nil {
		return err
	}
	if err := files.MkdirAll(filepath.Join(p.Dir, recordsName)); err != nil {
		return fmt.Errorf("make journal directory: %w", err)
	}
	return files.SyncDir(p.Dir) // a killed process may have created it without an fsync
}

// barDefault creates a text file at the path DATA/journal, unless it exists.
func barDefault(files Files, data string) error {
	if f, err := files.Open(JournalDir(data)); err == nil {
		return f.Close()
	}
	return atomicfile.Write(files, JournalDir(data), []byte("This server's journal has a directory of its own: see journal.place.\n"))
}

// readPlace returns nil if there is no such file.
func readPlace(files Files, path string) (*placeFile, error) {
	b, err := readFile(files, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("look for the journal: %w", err)
	}
	p := new(placeFile)
	err = json.Unmarshal(b, p)
	if err == nil && p.Version > placeVersion {
		return nil, misplaced("%s has version %d, this program knows %d", path, p.Version, placeVersion)
	}
	if err != nil || p.Sum != p.sum() {
		return nil, misplaced("%s is damaged: journal.place in the data directory and owner in the journal directory are alike, so copy the intact one over it", path)
	}
	return p, nil
}

func (p *placeFile) write(files Files, path string) error {
	p.Version = placeVersion
	p.Sum = p.sum()
	return WriteJSON(files, path, p)
}

func (p *placeFile) sum() string {
	bare := *p
	bare.Sum = ""
	return SumOfJSON(bare)
}

package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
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
//	DIR/blockrepl-ID/    the logs of a disk (package stores), which outlive the data directory
//
// A journal is created in DIR only together with its data directory. From then on both files must have the
// same id, so an unmounted disk, a wrong directory and a copy from before a move are all refused.

// ErrJournalPlace means that a directory does not hold the data directory's journal, or cannot take it.
var ErrJournalPlace = errors.New("the journal is not where it should be")

// placeError is an error that matches ErrJournalPlace, without that error's text in its message.
type placeError struct{ error }

func (placeError) Is(target error) bool { return target == ErrJournalPlace }

func misplaced(format string, args ...any) error { return placeError{fmt.Errorf(format, args...)} }

// placeFile says which directory holds the journal. It is stored as JSON in DATA/journal.place, and in the file "owner"
// of that directory.
type placeFile struct {
	Version int                `json:"version"`
	ID      record.Incarnation `json:"id"`  // random; new at the creation and at each move
	Dir     string             `json:"dir"` // where the journal was last seen
	// Mover is the incarnation of the data directory that moved its journal here, or zero. It lets a repeated move
	// recognize its own unfinished copy. The server's first start clears it in the file "owner".
	Mover record.Incarnation `json:"mover,omitzero"`
	Sum   string             `json:"sum"` // XXH3-64 of the JSON with an empty sum
}

const (
	placeVersion = 1
	ownerName    = "owner"
	recordsName  = "records"
)

func placePath(data string) string { return filepath.Join(data, "journal.place") }

// OwnJournalDir returns the journal's separate directory as a clean path, given the value of the configuration key
// "journal". It returns "" if the journal is in the data directory.
func OwnJournalDir(data, key string) string {
	if key == "" || filepath.Clean(key) == JournalDir(data) {
		return ""
	}
	return filepath.Clean(key)
}

// RecordsDir returns the directory that package journal opens, given the values of the configuration keys "data" and
// "journal".
func RecordsDir(data, key string) string {
	if dir := OwnJournalDir(data, key); dir != "" {
		return filepath.Join(dir, recordsName)
	}
	return JournalDir(data)
}

// FindJournal returns the directory that package journal opens for a stopped server. It follows DATA/journal.place, so
// it needs no configuration.
func FindJournal(files Files, data string) (string, error) {
	p, err := readPlace(files, placePath(data))
	if err != nil || p == nil {
		return JournalDir(data), err
	}
	return RecordsDir(data, p.Dir), p.checkOwner(files, data, p.Dir)
}

// CheckJournal returns the ErrJournalPlace that a start would fail with, given the values of the configuration keys
// "data" and "journal". It changes nothing.
func CheckJournal(data, key string) error {
	_, err := checkPlace(OSFiles{}, data, OwnJournalDir(data, key))
	return err
}

// checkPlace returns an error unless the configured journal directory dir agrees with DATA/journal.place. dir is "" for
// a journal in the data directory. It returns the content of journal.place, or nil if there is no such file.
func checkPlace(files Files, data, dir string) (*placeFile, error) {
	p, err := readPlace(files, placePath(data))
	switch {
	case err != nil || p == nil && dir == "":
		return nil, err
	case p == nil:
		return nil, checkNew(files, data, dir)
	case dir == "":
		return nil, misplaced("the journal of %s is in %s: set journal = %q, or move it back: %v", data, p.Dir, p.Dir, finding.Run("journal move", data, JournalDir(data)))
	}
	if err := p.checkOwner(files, data, dir); err != nil {
		return nil, err
	}
	if _, err := files.List(JournalDir(data)); err == nil {
		return nil, misplaced("a move of the journal was interrupted; finish it: %v", finding.Run("journal move", data, p.Dir))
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
		return misplaced("the journal is in %s, not in %s; move it while the server is stopped: %v", JournalDir(data), dir, finding.Run("journal move", data, dir))
	case slices.Contains(names, filepath.Base(identityPath(data))):
		return misplaced("%s has been used, and its journal is missing: put that back into %s, then type: %v. %s", data, JournalDir(data), finding.Run("journal move", data, dir), ifLost)
	}
	return checkVacant(files, dir)
}

const ifLost = "If the journal is lost, start with an empty data directory and an empty journal directory, but keep any subdirectory blockrepl-ID of that"

// diskLogs matches the directory with the logs of a disk.
var diskLogs = regexp.MustCompile(`^blockrepl-[0-9a-f]{12}$`)

// checkVacant returns an error unless dir exists and is empty, apart from the files that an interrupted creation of a
// journal leaves, and the logs of disks.
func checkVacant(files Files, dir string) error {
	names, err := files.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return misplaced("journal directory %s does not exist: mount its disk, or make it for the server's user", dir)
	}
	if err != nil {
		return fmt.Errorf("journal directory: %w", err)
	}
	for _, name := range slices.DeleteFunc(names, diskLogs.MatchString) {
		switch name {
		case "lost+found", filepath.Base(LockFile(dir)), ownerName, ownerName + atomicfile.TempSuffix:
		case recordsName:
			if inside, err := files.List(filepath.Join(dir, name)); err != nil || len(inside) > 0 {
				return misplaced("journal directory %s holds another journal: mount the data directory that belongs to it, name another directory, or delete its subdirectory records if that data directory is lost", dir)
			}
		default:
			return misplaced("journal directory %s is not empty, it has %q: name a directory of its own", dir, name)
		}
	}
	return nil
}

// checkOwner returns an error unless dir holds a journal, and its file "owner" has the same id as p.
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
		return misplaced("%s holds %s; the journal of %s was last in %s: correct the key journal in the configuration, or move the journal: %v", dir, has, data, p.Dir, finding.Run("journal move", data, dir))
	}
	return misplaced("%s holds %s: mount the disk with the journal of %s. %s", dir, has, data, ifLost)
}

// openPlace checks that dir is the data directory's journal directory, or pairs the two if both are new. It must run
// before the identity file is created, because that file marks the data directory as used.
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
		return blockDefaultPath(o.Files, o.Dir)
	}
	p.Dir = dir // the disk may be mounted elsewhere now
	if err := p.write(o.Files, placePath(o.Dir)); err != nil {
		return err
	}
	return blockDefaultPath(o.Files, o.Dir)
}

// markUsed clears Mover in the file "owner" of dir, so that no later move mistakes this journal for an unfinished copy.
// A backup of the data directory from before the move has the same incarnation, so a move from that backup would
// otherwise delete the newer journal.
func markUsed(files Files, dir string) error {
	path := filepath.Join(dir, ownerName)
	owner, err := readPlace(files, path)
	if owner == nil || owner.Mover.IsZero() {
		return err
	}
	owner.Mover = record.Incarnation{}
	return owner.write(files, path)
}

// prepare writes the file "owner" in p.Dir, and durably creates the subdirectory for the journal's records.
func (p *placeFile) prepare(files Files) error {
	if err := p.write(files, filepath.Join(p.Dir, ownerName)); err != nil {
		return err
	}
	if err := files.MkdirAll(filepath.Join(p.Dir, recordsName)); err != nil {
		return fmt.Errorf("make journal directory: %w", err)
	}
	return files.SyncDir(p.Dir) // a killed process may have created the subdirectory without an fsync
}

// blockDefaultPath puts a text file at DATA/journal, unless it is there already. The file keeps programs that do not know the
// journal's own directory from creating a journal at the default path.
func blockDefaultPath(files Files, data string) error {
	if f, err := files.Open(JournalDir(data)); err == nil {
		return f.Close()
	}
	return atomicfile.Write(files, JournalDir(data), []byte("This server's journal has a directory of its own: see journal.place.\n"))
}

// readPlace reads and verifies the placeFile at path. It returns nil if there is no such file.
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

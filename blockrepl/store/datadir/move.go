package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the command journal move. Does: copies a stopped server's journal and syncs the copy, switches
// to it by one atomic change of journal.place, and removes the original. Goes to: the next start.
//
// After a crash at any step journal.place names a complete journal, and the same move finishes the job.

// holeStep is the unit in which the zeroes at the start of a file are skipped, in bytes.
const holeStep = 16 << 10

// Move describes a move of the journal of a stopped server.
type Move struct {
	Files Files
	Data  string
	To    string             // the destination, as a value of the configuration key "journal"
	ID    record.Incarnation // a random id for the new placeFile
	// DryRun makes Run check the destination, and return the bytes that it would copy.
	DryRun bool
	// Vacate, if not nil, moves what else lies in the separate directory that the journal leaves. It runs first, because a
	// repeated move would no longer know that directory.
	Vacate func(dir string) error
}

// Run moves the journal and returns the bytes copied. It returns ErrInUse if the server runs.
func (m *Move) Run() (copied int64, err error) {
	id, err := decodeIdentity(m.Files, m.Data)
	if err != nil {
		return 0, err
	}
	lock, err := m.Files.Lock(LockFile(m.Data))
	if err != nil {
		return 0, fmt.Errorf("data directory %s: %w", m.Data, err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	from, err := FindJournal(m.Files, m.Data)
	if err != nil {
		return 0, err
	}
	old, err := readPlace(m.Files, placePath(m.Data))
	if err != nil {
		return 0, err
	}
	to := OwnJournalDir(m.Data, m.To)
	if old != nil && old.Dir != to && m.Vacate != nil {
		if err := m.checkDestination(to, old, id.Incarnation); err != nil {
			return 0, err
		}
		if err := m.Vacate(old.Dir); err != nil {
			return 0, err
		}
	}
	if m.DryRun {
		return m.plan(from, to, old, id.Incarnation)
	}
	switch {
	case from == RecordsDir(m.Data, to):
		old = nil
	case to == "":
		copied, err = m.back(from)
	default:
		copied, err = m.out(from, old, &placeFile{ID: m.ID, Dir: to, Mover: id.Incarnation})
	}
	if err != nil {
		return 0, err
	}
	if err := m.tidy(old, to); err != nil {
		return copied, fmt.Errorf("the journal is moved, but its old copy is not removed: %w", err)
	}
	return copied, nil
}

// plan is the dry run of a move. It checks the destination as Move.out does, and returns the bytes that would be
// copied.
func (m *Move) plan(from, to string, old *placeFile, mover record.Incarnation) (bytes int64, err error) {
	if from == RecordsDir(m.Data, to) {
		return 0, nil
	}
	if err := m.checkDestination(to, old, mover); err != nil {
		return 0, err
	}
	return m.eachFile(from, func(_ string, src File, start int64) (int64, error) {
		return io.Copy(io.Discard, io.NewSectionReader(src, start, record.MaxSize))
	})
}

func (m *Move) checkDestination(to string, old *placeFile, mover record.Incarnation) error {
	if to == "" {
		return nil
	}
	if leftOver, err := m.isLeftOver(to, old, mover); err != nil || leftOver {
		return err
	}
	return checkVacant(m.Files, to)
}

// isLeftOver reports whether dir holds the copy that an earlier, interrupted move has left. It fails if dir is the
// journal's present directory.
func (m *Move) isLeftOver(dir string, old *placeFile, mover record.Incarnation) (bool, error) {
	owner, err := readPlace(m.Files, filepath.Join(dir, ownerName))
	if err == nil && owner != nil && old != nil && owner.ID == old.ID {
		err = misplaced("%s is %s, or a copy of it: name an empty directory", dir, old.Dir)
	}
	return err == nil && owner != nil && owner.Mover == mover, err
}

// out copies the journal to a directory of its own, and switches to it.
func (m *Move) out(from string, old, next *placeFile) (copied int64, err error) {
	records := filepath.Join(next.Dir, recordsName)
	leftOver, err := m.isLeftOver(next.Dir, old, next.Mover)
	if leftOver {
		err = RemoveDir(m.Files, records)
	}
	if err == nil {
		err = checkVacant(m.Files, next.Dir)
	}
	if err != nil {
		return 0, err
	}
	lock, err := m.Files.Lock(LockFile(next.Dir))
	if err != nil {
		return 0, fmt.Errorf("journal directory %s: %w", next.Dir, err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if err := next.prepare(m.Files); err != nil {
		return 0, err
	}
	if copied, err = m.copyDir(from, records); err != nil {
		return 0, err
	}
	return copied, next.write(m.Files, placePath(m.Data))
}

// back copies the journal into the data directory, and switches to it.
func (m *Move) back(from string) (int64, error) {
	home := JournalDir(m.Data)
	temp := home + ".copy"
	if err := RemoveDir(m.Files, temp); err != nil {
		return 0, err
	}
	if err := m.Files.MkdirAll(temp); err != nil {
		return 0, fmt.Errorf("make journal directory: %w", err)
	}
	copied, err := m.copyDir(from, temp)
	if err != nil {
		return 0, err
	}
	if err := RemoveDir(m.Files, home); err != nil {
		return 0, err
	}
	if err := errors.Join(m.Files.Rename(temp, home), m.Files.SyncDir(m.Data)); err != nil {
		return 0, fmt.Errorf("put the copy in place: %w", err)
	}
	return copied, RemoveDir(m.Files, placePath(m.Data))
}

// tidy removes the copies of the journal that a move has left behind. old is the separate directory that the journal
// has just left, or nil.
func (m *Move) tidy(old *placeFile, to string) error {
	if err := m.Files.SyncDir(m.Data); err != nil { // a killed move may not have fsynced its change of journal.place
		return err
	}
	paths := []string{JournalDir(m.Data) + ".copy"}
	if old != nil {
		paths = append(paths, filepath.Join(old.Dir, recordsName), filepath.Join(old.Dir, ownerName), LockFile(old.Dir))
	}
	if _, err := m.Files.List(JournalDir(m.Data)); err == nil && to != "" {
		paths = append(paths, JournalDir(m.Data))
	}
	for _, path := range paths {
		if err := RemoveDir(m.Files, path); err != nil {
			return err
		}
	}
	if to == "" {
		return nil
	}
	return blockDefaultPath(m.Files, m.Data)
}

// copyDir durably copies a journal's files into an empty directory. It removes an incomplete copy, which may
// have filled the disk.
func (m *Move) copyDir(from, to string) (copied int64, err error) {
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("copy the journal, which stays in %s: %w", from, err), RemoveDir(m.Files, to))
		}
	}()
	copied, err = m.eachFile(from, func(name string, src File, start int64) (int64, error) {
		dst, err := m.Files.Create(filepath.Join(to, name))
		if err != nil {
			return 0, err
		}
		n, err := logfile.Copy(dst, src, start, record.MaxSize)
		return n, errors.Join(err, dst.Sync(), dst.Close()) // Copy does not sync an empty file
	})
	if err != nil {
		return 0, err
	}
	return copied, m.Files.SyncDir(to)
}

// eachFile calls use with each file of the journal in dir and the start of its data, and adds up the results.
func (m *Move) eachFile(dir string, use func(name string, src File, start int64) (int64, error)) (bytes int64, err error) {
	names, err := m.Files.List(dir)
	if err != nil {
		return 0, err
	}
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return !journal.HoldsData(name) }) {
		src, err := m.Files.Open(filepath.Join(dir, name))
		if err != nil {
			return 0, err
		}
		n, err := use(name, src, startOfData(src))
		if err := errors.Join(err, src.Close()); err != nil {
			return 0, err
		}
		bytes += n
	}
	return bytes, nil
}

// startOfData returns the offset at which copying src should begin, to skip its leading zeroes. A packed file of the
// journal begins with a hole of up to 64 MiB once its oldest records are trimmed, and the new disk may have no space
// for those zeroes.
func startOfData(src io.ReaderAt) int64 {
	buf := make([]byte, holeStep)
	for off := int64(0); ; off += holeStep {
		n, err := src.ReadAt(buf, off)
		if !record.IsZero(buf[:n]) {
			return off
		}
		if err != nil { // only zeroes, which are copied to keep the size; or an error that the copy will report
			return 0
		}
	}
}

// RemoveDir durably removes a directory of files, or a file. It does not follow a symbolic link.
func RemoveDir(files Files, path string) error {
	err := files.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if errors.Is(err, fs.ErrExist) { // the directory is not empty
		var names []string
		names, err = files.List(path)
		for _, name := range names {
			err = errors.Join(err, files.Remove(filepath.Join(path, name)))
		}
		if err == nil {
			err = files.Remove(path)
		}
	}
	if err != nil {
		return err
	}
	if err := files.SyncDir(filepath.Dir(path)); !errors.Is(err, fs.ErrNotExist) { // a missing parent has no entry to sync
		return err
	}
	return nil
}

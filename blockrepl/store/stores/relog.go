package stores

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the opening of a store whose key journal has changed, and the command journal move. Does: moves the logs of
// a closed store. Goes to: store.json, which always names a whole journal:
//
//	{log: OLD, stale: NEW}   the logs are being copied
//	{log: NEW, stale: OLD}   the originals are being deleted
//	{log: NEW}

// closedStore is the store of a disk while no copy uses it. A "home" is the configured directory below which its logs lie.
type closedStore struct {
	files    datadir.Files
	open     func(dir string, mustExist bool) (*journal.Journal, error)
	diskPath string
	id       string
	file     storeFile
	steps    *atomic.Int64 // counts the batches that a move has copied
}

// readClosed returns fs.ErrNotExist if the disk has no store. The caller sets the field open.
func readClosed(files datadir.Files, diskPath, id string) (*closedStore, error) {
	f, err := readStoreFile(files, diskPath, id)
	return &closedStore{files: files, diskPath: diskPath, id: id, file: f, steps: new(atomic.Int64)}, err
}

func (c *closedStore) home() string { return cmp.Or(c.file.Log, c.diskPath) }
func (c *closedStore) journalDir(home string) string {
	return datadir.JournalDir(disks.StoreDir(home, c.id))
}

func (c *closedStore) same(a, b string) bool {
	return datadir.SameFile(c.journalDir(a), c.journalDir(b))
}

func (c *closedStore) lookAt(home string) error {
	_, err := c.files.List(c.journalDir(home))
	return err
}

// isAt reports whether the logs lie below home, perhaps because their disk is now mounted there.
func (c *closedStore) isAt(home string) bool {
	if c.same(home, c.home()) {
		return true
	}
	stale := c.file.Stale != nil && c.same(home, cmp.Or(*c.file.Stale, c.diskPath))
	return !stale && !c.same(home, c.diskPath) && errors.Is(c.lookAt(c.home()), fs.ErrNotExist) && c.lookAt(home) == nil
}

func (c *closedStore) save(f storeFile) error {
	err := disks.WriteSealed(c.files, storeFilePath(c.diskPath, c.id), f)
	if err == nil {
		c.file = f
	}
	return err
}

// moveLogs moves the logs below the directory to, or onto the disk itself if to is "". It returns the bytes of their records.
func (c *closedStore) moveLogs(ctx context.Context, to string) (bytes int64, err error) {
	home := cmp.Or(to, c.diskPath)
	if to != c.file.Log && c.isAt(home) {
		if err := c.save(storeFile{Log: to, Stale: c.file.Stale}); err != nil {
			return 0, err
		}
	}
	if err := c.dropStale(); err != nil || to == c.file.Log {
		return 0, err
	}
	if err := cmp.Or(c.lookAt(c.home()), checkLogHome(c.files, home)); err != nil {
		return 0, err
	}
	from := c.file.Log
	if err := c.save(storeFile{Log: from, Stale: &to}); err != nil {
		return 0, err
	}
	if bytes, err = c.copyLogs(ctx, home); err != nil {
		return 0, errors.Join(err, c.dropStale()) // the half copy may have filled its disk
	}
	if err := c.save(storeFile{Log: to, Stale: &from}); err != nil {
		return 0, err
	}
	return bytes, c.dropStale()
}

// with calls f while the journal below home is open.
func (c *closedStore) with(home string, mustExist bool, f func(*journal.Journal) error) error {
	j, err := c.open(c.journalDir(home), mustExist)
	if err != nil {
		return err
	}
	return errors.Join(f(j), j.Close())
}

func (c *closedStore) copyLogs(ctx context.Context, home string) (bytes int64, err error) {
	err = c.with(c.home(), true, func(from *journal.Journal) error {
		ids, err := recordLogs(from)
		if err != nil {
			return err
		}
		if err := c.clear(home, ids); err != nil {
			return err
		}
		return c.with(home, home == c.diskPath, func(to *journal.Journal) error {
			for _, id := range ids {
				n, err := c.copyWholeLog(ctx, from, to, id)
				bytes += n
				if err != nil {
					return err
				}
			}
			return nil
		})
	})
	return bytes, err
}

// recordLogs lists the logs of a journal, except those with old contents.
func recordLogs(j *journal.Journal) ([]record.VolumeID, error) {
	ids, err := j.Volumes()
	old := map[record.VolumeID]bool{}
	for _, id := range ids {
		for _, log := range snapshotLogs(id) {
			old[log] = true
		}
	}
	return slices.DeleteFunc(ids, func(id record.VolumeID) bool { return old[id] }), err
}

func (c *closedStore) copyWholeLog(ctx context.Context, from, to *journal.Journal, id record.VolumeID) (bytes int64, err error) {
	log, err := from.Log(id)
	if err != nil {
		return 0, err
	}
	copier, err := to.BeginCopy(log)
	for left := int64(1); err == nil && left > 0; err = cmp.Or(err, ctx.Err()) {
		if _, left, err = copier.Step(journal.BatchBytes); err == nil {
			c.steps.Add(1)
		}
	}
	if err == nil {
		_, err = copier.Finish()
	}
	return log.Bytes(), err
}

// dropStale deletes the logs that a move has left behind, but only once the current ones have opened.
func (c *closedStore) dropStale() error {
	if c.file.Stale == nil {
		return nil
	}
	if err := c.syncFile(); err != nil {
		return err
	}
	err := c.with(c.home(), true, func(j *journal.Journal) error {
		stale := cmp.Or(*c.file.Stale, c.diskPath)
		ids, err := recordLogs(j)
		if err != nil || c.same(stale, c.home()) {
			return err
		}
		return c.clear(stale, ids)
	})
	if err != nil {
		return err
	}
	return c.save(storeFile{Log: c.file.Log})
}

// syncFile makes store.json durable, which a killed or failed move may only have renamed.
func (c *closedStore) syncFile() error { return c.files.SyncDir(disks.StoreDir(c.diskPath, c.id)) }

// clear deletes the journal below home. The disk's own journal has the old contents, so it only loses the given logs.
func (c *closedStore) clear(home string, ids []record.VolumeID) error {
	if c.same(home, c.diskPath) {
		return c.with(c.diskPath, true, func(j *journal.Journal) (err error) {
			for _, id := range ids {
				err = errors.Join(err, dropLog(j, id))
			}
			return err
		})
	}
	dir := c.journalDir(home)
	if errors.Is(c.lookAt(home), fs.ErrNotExist) {
		return nil
	}
	if _, err := readStoreFile(c.files, home, c.id); !errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(err, fmt.Errorf("%s holds a copy of the disk at %s", home, c.diskPath))
	}
	if err := removeReceipts(c.files, filepath.Dir(dir)); err != nil {
		return err
	}
	if err := datadir.RemoveDir(c.files, dir); err != nil {
		return err
	}
	disks.RemoveProbedDir(c.files, filepath.Dir(dir))
	return nil
}

// checkLogHome returns an error unless a journal may be created below dir.
func checkLogHome(files datadir.Files, dir string) error {
	if _, err := files.List(dir); err != nil {
		return fmt.Errorf("journal directory %s: %w", dir, err)
	}
	return disks.HostMounts.CheckMounted(dir)
}

// wantedLog returns the value of storeFile.Log that a disk's configuration asks for. usual is the top-level key journal.
func wantedLog(c disks.Config, usual string) string {
	if dir := cmp.Or(c.Journal, usual); dir != "" && !datadir.SameFile(dir, c.Path) {
		return dir
	}
	return ""
}

// placeLogs moves the logs of a disk's closed store to where the configuration wants them, and returns the store's layout.
// A move that fails leaves the store usable.
func (s *Set) placeLogs(c disks.Config, id, to string) (Layout, error) {
	st, err := readClosed(s.o.DiskFiles, c.Path, id)
	if err != nil {
		return Layout{}, err
	}
	was := st.file.layout(c.Path, id)
	if st.file == (storeFile{Log: to}) || !st.isAt(cmp.Or(to, c.Path)) && st.lookAt(st.home()) != nil {
		return was, nil // the opening reports missing logs
	}
	st.open = func(dir string, mustExist bool) (*journal.Journal, error) {
		return s.openJournal(&Store{ID: id, Disk: c.Name, Layout: was}, dir, mustExist)
	}
	st.steps = &s.slotOf(id).moveSteps
	logger := s.o.Logger.With("disk", c.Name, "from", was.LogHome, "to", cmp.Or(to, c.Path))
	logger.Info("moving the journal of a disk; its copies wait")
	if _, err := st.moveLogs(s.running, to); err != nil {
		logger.Warn("the move of a disk's journal is not finished; the next start tries again", "err", err)
		if err := st.syncFile(); err != nil {
			return Layout{}, err
		}
	}
	return ReadLayout(s.o.DiskFiles, c.Path, id)
}

// MoveSteps implements disks.Stores.
func (s *Set) MoveSteps(id string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sl := s.slots[id]; sl != nil {
		return sl.moveSteps.Load()
	}
	return 0
}

package stores

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: the commands check and journal. Does: finds the stores without a running server. Goes to: the operator.

// ErrUnreachable means that a copy's log lies in a store that cannot be read.
var ErrUnreachable = errors.New("its log cannot be read")

// Offline reads the logs on the disks of a stopped server. It opens a disk's journal at the first use.
type Offline struct {
	Data     string
	journals map[string]*journal.Journal // by the id of the store
}

// Follow replaces an anchor by the log that it names, or sets n.Err. It leaves any other log alone.
func (o *Offline) Follow(n *datadir.NamedLog) {
	home, ok, err := datadir.LoadHome(n.Log)
	n.Err = cmp.Or(n.Err, err)
	if !ok || n.Err != nil {
		return
	}
	j, err := o.journalOf(home.Store)
	if err != nil {
		n.Err = fmt.Errorf("%w: %w", ErrUnreachable, err)
		return
	}
	if has, err := j.Has(n.Log.Volume()); !has {
		n.Err = fmt.Errorf("%w: %w", ErrUnreachable, cmp.Or(err, errors.New("the journal of its disk has lost it")))
		return
	}
	log, err := j.Log(n.Log.Volume())
	if err == nil {
		_, _, err = datadir.LoadHard(log)
	}
	n.Log, n.Err = cmp.Or(log, n.Log), err
}

func (o *Offline) journalOf(id string) (j *journal.Journal, err error) {
	if j := o.journals[id]; j != nil {
		return j, nil
	}
	list, err := disks.Remembered(datadir.OSFiles{}, o.Data)
	i := slices.IndexFunc(list, func(d disks.Disk) bool { return d.ID == id })
	if i < 0 {
		return nil, cmp.Or(err, fmt.Errorf("the disk with the id %s was replaced or removed", id))
	}
	layout, err := ReadLayout(datadir.OSFiles{}, list[i].Path, id)
	if err == nil {
		j, err = journal.OpenReadOnly(journal.Options{Dir: layout.LogDir})
	}
	if err != nil {
		return nil, fmt.Errorf("disk %s: %w", list[i].Name, err)
	}
	if o.journals == nil {
		o.journals = map[string]*journal.Journal{}
	}
	o.journals[id] = j
	return j, nil
}

// Close closes the journals of the disks.
func (o *Offline) Close() {
	for _, j := range o.journals {
		_ = j.Close() // it was only read
	}
}

// MoveLogs moves a disk's logs out of the directory from, if they lie there: into the directory to, or onto the disk itself
// if to is "". It returns the bytes of their records. The server must be stopped.
func MoveLogs(ctx context.Context, d disks.Disk, from, to string, dryRun bool) (bytes int64, err error) {
	st, err := readClosed(datadir.OSFiles{}, d.Path, d.ID)
	if errors.Is(st.lookAt(from), fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	open := journal.Open
	if dryRun {
		open = journal.OpenReadOnly
	}
	st.open = func(dir string, mustExist bool) (*journal.Journal, error) {
		return open(journal.Options{Dir: dir, MustExist: mustExist})
	}
	switch there := st.same(from, st.home()); {
	case there && dryRun:
		return st.logBytes()
	case there:
		return st.moveLogs(ctx, wantedLog(d.Config, to))
	case dryRun:
		return 0, nil
	}
	return 0, st.dropStale()
}

func (c *closedStore) logBytes() (bytes int64, err error) {
	err = c.with(c.home(), true, func(j *journal.Journal) error {
		logs, err := datadir.NamedLogs(j)
		for _, n := range logs {
			bytes += n.Log.Bytes()
		}
		return err
	})
	return bytes, err
}

// Inspect returns why a server could not open the store of a working disk, or put its logs where the configuration says.
// Otherwise it may return a note. usual is the top-level key journal. Inspect changes nothing, and may hang.
func Inspect(host disks.Host, c disks.Config, id, usual string) (note string, err error) {
	if c.Journal != "" {
		if err := cmp.Or(checkLogHome(host, c.Journal), host.Writable(c.Journal)); err != nil {
			return "", unusableLogHome(c, err)
		}
	}
	st, err := readClosed(host, c.Path, id)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	home := cmp.Or(wantedLog(c, usual), c.Path)
	if !st.isAt(home) {
		note = fmt.Sprintf("the journal of disk %s moves from %s to %s when the server starts; keep both mounted and writable until then", c.Name, st.home(), home)
		home = st.home()
	}
	for _, home := range []string{home, c.Path} {
		if err := st.lookAt(home); err != nil {
			return "", missingJournal(c.Name, st.journalDir(home), storeFilePath(c.Path, id), err)
		}
	}
	return note, nil
}

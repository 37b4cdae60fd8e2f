package commands

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/urfave/cli/v2"
)

// Comes from: the command line. Does: removes a retired volume from a stopped server. Goes to: its journal;
// no other command changes its content offline.

func journalRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "remove what a stopped server keeps of a retired volume",
		UsageText: "blockrepl journal remove DATA VOLUME [--config FILE] [--dry-run] [--json]",
		Description: `Removes everything that the journal of a stopped server keeps of VOLUME, for ever: records,
quarantines, and that there ever was such a volume. That frees the space. It leaves the image:
remove that yourself. "blockrepl volume remove VOLUME --no-majority" then frees the name.

Use it only for a retired volume, and on all its servers. If the others still have the volume,
this server's copy is distrusted and must be resynced, as if it had lost its disk.

The command is refused while the configuration has the volume. Run it as the user that the
server runs as, or the server could not open what it writes.

EXAMPLES:
   runuser -u blockrepl -g disk -- blockrepl journal remove /var/lib/blockrepl vol1 --dry-run
   runuser -u blockrepl -g disk -- blockrepl journal remove /var/lib/blockrepl vol1

EXIT STATUS:
   0 done   1 an error, no such volume, or the server runs   2 wrong usage, or another user
   3 refused: the configuration has the volume`,
		Flags: []cli.Flag{config.FileFlag(), jsonFlag(),
			dryRunFlag()},
		Action: localAction(exactly("DATA", "VOLUME"), journalRemove),
	}
}

// removeReport describes the volume's log that `journal remove` has removed, or would remove in a dry run.
type removeReport struct {
	client.JournalInfo
	Image   string `json:"image"` // the image at the default path; "" if there is none
	Removed bool   `json:"removed"`
	// ImageOnDisk is the file or logical volume to which Image is a link, if it is on one of the server's disks.
	ImageOnDisk string `json:"image_on_disk,omitempty"`
}

func journalRemove(c *cli.Context) error {
	data := c.Args().Get(0)
	r := removeReport{}
	log, err := stoppedLog(data, c.Args().Get(1), &r.JournalInfo)
	if err != nil {
		return err
	}
	if err := refuseConfigured(c.String("config"), data, log.Name); err != nil {
		return err
	}
	if err := refuseActive(data, log); err != nil {
		return err
	}
	if v := (&config.Volume{Name: log.Name}); exists(v.ImagePath(data)) {
		r.Image = v.ImagePath(data)
		if target, linked := disks.Linked(r.Image); linked {
			r.ImageOnDisk = target
		}
	}
	if !c.Bool("dry-run") {
		if err := dropLog(data, log); err != nil {
			return err
		}
		r.Removed = true
	}
	return output(c, r, r.print)
}

func (r *removeReport) print(w io.Writer) {
	what := "its saved state"
	switch {
	case r.Damage != "":
		what += ", damaged records"
	case r.First <= r.Last: // a log may have no records after a clean shutdown
		what += fmt.Sprintf(", records %d to %d (%s)", r.First, r.Last, units.Bytes(r.Bytes))
	}
	if n := len(r.Quarantines); n > 0 {
		what += ", " + term.Count(uint64(n), "quarantine")
	}
	verb := "would remove"
	if r.Removed {
		verb = "removed"
	}
	fmt.Fprintf(w, "%s %s (%s) from the journal: %s\n", verb, r.Volume, r.UUID, what)
	if r.Image != "" {
		fmt.Fprintf(w, "its image is still there: %s\n", r.Image)
	}
	if r.ImageOnDisk != "" {
		fmt.Fprintf(w, "the image's path is a link; the space is taken by %s\n", r.ImageOnDisk)
	}
}

// stoppedLog finds a volume's log by name or uuid and describes it. A damaged log is accepted only if its
// name is readable, since it might otherwise belong to a configured volume.
func stoppedLog(data, volume string, info *client.JournalInfo) (*datadir.NamedLog, error) {
	s, err := openStopped(data)
	if errors.Is(err, journal.ErrLocked) {
		return nil, fmt.Errorf("journal remove: %s is in use: stop its server first", data)
	}
	if err != nil {
		return nil, err
	}
	defer s.close()
	log, err := s.log(volume)
	if err != nil {
		return nil, err
	}
	if log.Name == log.Log.Volume().String() {
		return nil, &term.Failure{Code: term.ExitError, Err: fmt.Errorf("journal remove: %s: the name of its volume is damaged: %w", volume, log.Err), Next: config.DamagedLogHint(true)}
	}
	*info, err = admin.InfoOf(log)
	return log, err
}

// dropLog permanently removes the log. The caller has verified with stoppedLog that the journal exists.
func dropLog(data string, log *datadir.NamedLog) (err error) {
	dir, err := datadir.FindJournal(datadir.OSFiles{}, data)
	if err != nil {
		return fmt.Errorf("journal remove: %w", err)
	}
	if err := checkOwner("remove", dir); err != nil {
		return err
	}
	j, err := journal.Open(journal.Options{Dir: dir})
	if err != nil {
		return fmt.Errorf("journal remove: %w", err)
	}
	defer func() { err = errors.Join(err, j.Close()) }()
	if err := datadir.RemoveVolume(j, log.Name, log.Log.Volume()); err != nil {
		return fmt.Errorf("journal remove: volume %s: %w", log.Name, err)
	}
	return nil
}

// checkOwner requires the current user to own dir, because the server could not open files that root creates
// there.
func checkOwner(verb, dir string) error {
	st, err := os.Stat(dir)
	if err != nil {
		return fmt.Errorf("journal %s: %w", verb, err)
	}
	own, ok := st.Sys().(*syscall.Stat_t)
	if !ok || int(own.Uid) == os.Geteuid() {
		return nil
	}
	name := strconv.Itoa(int(own.Uid))
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	return term.Usagef("journal %s: %s belongs to %s, who could not open what you write there. Type: runuser -u %s -- blockrepl journal %s …", verb, dir, name, name, verb)
}

// refuseConfigured returns an error if the server's configuration still lists the volume. Like
// configuredTarget, it decodes only the keys it needs.
func refuseConfigured(path, data, volume string) error {
	named := path != ""
	path = cmp.Or(path, config.DefaultFile)
	text, err := config.ReadText(path)
	if errors.Is(err, fs.ErrNotExist) && !named {
		return nil
	}
	cfg := struct {
		Data    string `toml:"data"`
		Volumes []struct {
			Name string `toml:"name"`
		} `toml:"volume"`
	}{Data: config.Default().Data}
	if err == nil {
		_, err = toml.Decode(text, &cfg)
	}
	if err != nil {
		return term.Usagef("journal remove: config %s: %w", path, err)
	}
	if !named && !sameFile(cfg.Data, data) {
		return nil
	}
	for _, v := range cfg.Volumes {
		if v.Name == volume {
			return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("journal remove: refused: %s still has the volume %q", path, volume),
				Next: "first take it out of the files of all servers"}
		}
	}
	return nil
}

// refuseActive returns an error if the server's catalog lists the volume as not removed. This protects volumes that
// were created by command, which no configuration file lists.
func refuseActive(data string, log *datadir.NamedLog) error {
	list, _, err := datadir.OpenCatalog(data, datadir.OSFiles{}).Load()
	if err != nil {
		return fmt.Errorf("journal remove: %w", err)
	}
	for _, e := range list {
		if e.UUID == log.Log.Volume() && !e.IsRemoved() {
			return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("journal remove: refused: the server has the volume %q", log.Name),
				Next: "start the server, then: blockrepl volume remove " + log.Name}
		}
	}
	return nil
}

func sameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return filepath.Clean(a) == filepath.Clean(b) || errX == nil && errY == nil && os.SameFile(x, y)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

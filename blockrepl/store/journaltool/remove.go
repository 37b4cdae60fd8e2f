package journaltool

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"strconv"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
)

// RemoveReport describes the volume's log that `journal remove` has removed, or would remove in a dry run.
type RemoveReport struct {
	client.JournalInfo
	Image   string `json:"image"` // the image at the default path; "" if there is none
	Removed bool   `json:"removed"`
	// ImageOnDisk is the file or logical volume to which Image is a link, if it is on one of the server's disks.
	ImageOnDisk string `json:"image_on_disk,omitempty"`
}

// Remove removes a retired volume, given by name or uuid, from a stopped server's journal. configured returns the
// configuration file that still lists a name, or "".
func Remove(data, volume string, configured func(name string) (string, error), dryRun bool) (RemoveReport, error) {
	r := RemoveReport{}
	log, err := stoppedLog(data, volume, &r.JournalInfo)
	if err != nil {
		return r, err
	}
	if err := refuseConfigured(configured, log.Name); err != nil {
		return r, err
	}
	if err := refuseActive(data, log); err != nil {
		return r, err
	}
	image := datadir.ImageFile(data, log.Name)
	if _, err := os.Lstat(image); err == nil {
		r.Image = image
		if target, linked := disks.Linked(r.Image); linked {
			r.ImageOnDisk = target
		}
	}
	if !dryRun {
		if err := dropLog(data, log); err != nil {
			return r, err
		}
		r.Removed = true
	}
	return r, nil
}

// stoppedLog finds a volume's log by name or uuid and describes it. A damaged log is accepted only if its
// name is readable, since it might otherwise belong to a configured volume.
func stoppedLog(data, volume string, info *client.JournalInfo) (*datadir.NamedLog, error) {
	s, err := OpenStopped(data)
	if errors.Is(err, journal.ErrLocked) {
		return nil, fmt.Errorf("journal remove: %s is in use: stop its server first", data)
	}
	if err != nil {
		return nil, err
	}
	defer s.Close()
	log, err := s.log(volume)
	if err != nil {
		return nil, err
	}
	if log.Name == log.Log.Volume().String() {
		return nil, &term.Failure{Code: term.ExitError, Err: fmt.Errorf("journal remove: %s: the name of its volume is damaged: %w", volume, log.Err), Next: datadir.DamagedLogHint(true)}
	}
	*info, err = infoOf(log)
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

// refuseConfigured returns an error if the server's configuration still lists the volume.
func refuseConfigured(configured func(string) (string, error), volume string) error {
	path, err := configured(volume)
	if err != nil {
		return term.Usagef("journal remove: %w", err)
	}
	if path != "" {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("journal remove: refused: %s still has the volume %q", path, volume),
			Next: "first take it out of the files of all servers"}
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
				Next: "start the server, then: " + finding.Run("volume remove", log.Name).Text}
		}
	}
	return nil
}

package config

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"golang.org/x/sys/unix"
)

// Comes from: hostRules, and check. Does: inspects the journal's directory, and whether images can share its
// blocks. Goes to: check and startup.

// recordsDir returns the directory with the journal's files.
func (c *Config) recordsDir() string { return datadir.RecordsDir(c.Data, c.Journal) }

// journalHome returns the journal's own directory if the configuration names one, and otherwise the data directory.
func (c *Config) journalHome() string {
	return cmp.Or(datadir.OwnJournalDir(c.Data, c.Journal), c.Data)
}

// checkJournal returns an error unless the journal is where the configuration says, or can be created there.
func (c *Config) checkJournal() error {
	err := datadir.CheckJournal(c.Data, c.Journal)
	if c.journalHome() == c.Data {
		return err
	}
	if err == nil {
		err = checkWritableDir("journal", c.journalHome())
	}
	if errors.Is(err, unix.EROFS) && pod.Inside() {
		return fmt.Errorf("%w; make %s writable in the Helm value servers.volumeMounts", err, c.journalHome())
	}
	if errors.Is(err, unix.EROFS) {
		return fmt.Errorf("%w; under systemd add ReadWritePaths=%s with `systemctl edit blockrepl`", err, c.journalHome())
	}
	return err
}

func findJournal(s *checker, p *problems) {
	if checkWritableDir("data", s.Data) == nil { // otherwise findDataDir reports it
		p.add(s.checkJournal())
	}
}

// WriteOnceNotes says whether large writes reach this server's disk once or twice, and why. It considers the
// images of the configuration, and the place where new volumes get theirs.
func (c *Config) WriteOnceNotes() (lines []string) {
	if c.Door {
		return nil
	}
	if !c.WriteOnce {
		return []string{"large writes go to the disk twice, because write_once = false"}
	}
	usual := c.writesOnce(datadir.ImageFile(c.Data, "new"))
	lines = []string{usual}
	if len(c.Disks) > 0 {
		lines = c.diskWriteNotes()
	}
	others := map[string][]string{}
	var texts []string
	for _, v := range c.LocalVolumes() {
		if v.Image == "" || slices.Contains(v.Witnesses, c.ID) {
			continue
		}
		if text := c.writesOnce(v.Image); text != usual || len(c.Disks) > 0 {
			if others[text] == nil {
				texts = append(texts, text)
			}
			others[text] = append(others[text], v.Name)
		}
	}
	for _, text := range texts {
		lines = append(lines, fmt.Sprintf("for %s, %s", strings.Join(others[text], ", "), text))
	}
	return lines
}

const twiceInPool = "large writes go to the disk twice, because the image is a logical volume"

func (c *Config) writesOnce(path string) string {
	if c.lvm().Manages(path) {
		return twiceInPool
	}
	return reflinkNote(path, c.recordsDir())
}

// diskWriteNotes has a line for each [[disk]] table.
func (c *Config) diskWriteNotes() (lines []string) {
	for _, d := range c.DiskConfigs() {
		text := twiceInPool
		if d.Path != "" {
			text = reflinkNote(filepath.Join(d.Path, "new.img"), cmp.Or(d.Journal, datadir.OwnJournalDir(c.Data, c.Journal), d.Path))
		}
		lines = append(lines, fmt.Sprintf("on disk %s, %s", d.Name, text))
	}
	return lines
}

func reflinkNote(path, journalDir string) string {
	if err := image.CanWriteOnce(path, journalDir); err != nil {
		return fmt.Sprintf("large writes go to the disk twice, because %v. With journal and images on one XFS they are written once", err)
	}
	return "large writes go to the disk once: images share blocks with the journal"
}

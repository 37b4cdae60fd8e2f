package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: hostRules. Does: inspects a stopped server's journal, which can take as long as a start. Goes
// to: check only; in serve each volume reports the same problems itself.

// saved opens the journal of the stopped server once, and returns the log of each volume. It returns nothing while a
// server has the journal open.
func (s *checker) saved() ([]datadir.NamedLog, error) {
	if s.loaded || !s.dataUsable() {
		return s.logs, s.logsErr
	}
	s.loaded = true
	s.journal, s.logsErr = journal.OpenReadOnly(journal.Options{Dir: s.recordsDir()})
	if s.logsErr == nil {
		s.logs, s.logsErr = datadir.NamedLogs(s.journal)
		s.created, _ = datadir.OpenCatalog(s.Data, datadir.OSFiles{}).ResolveNames(s.logs) // findSaved reports damage
	} else {
		s.journal = nil
	}
	if errors.Is(s.logsErr, fs.ErrNotExist) { // no journal is fine, because the first start creates it
		s.logsErr = nil
	}
	return s.logs, s.logsErr
}

// findSaved reports problems that would keep existing volumes offline: damaged saved state, and missing or
// undersized images.
func findSaved(s *checker, p *problems) {
	if !s.dataUsable() {
		return
	}
	logs, err := s.saved()
	if err != nil {
		p.addf("data %s: %w", s.Data, err)
		return
	}
	if len(disks.CheckRemoval(s.diskOptions(), s.DiskConfigs())) == 0 { // otherwise findRemovedDisks has refused already
		known, _ := disks.Remembered(datadir.OSFiles{}, s.Data) // CheckRemoval has read it
		s.checkDisksOfLogs(known, logs, p)
	}
	onDisks := stores.Offline{Data: s.Data}
	defer onDisks.Close()
	logs = slices.Clone(logs)
	for i := range logs {
		if s.disksWork {
			onDisks.Follow(&logs[i])
		}
	}
	*p = append(*p, s.checkLogs(logs)...)
	_, damaged := s.Catalog()
	*p = append(*p, damaged...)
}

// findRenamed reports volumes that were renamed by editing the file.
func findRenamed(s *checker, p *problems) {
	list, err := s.saved()
	if err != nil {
		return // findSaved reports it
	}
	logs := map[string]*journal.Log{}
	for _, n := range list {
		if s.created[n.Log.Volume()] {
			continue // created by command, so the file need not list it
		}
		if n.Name == n.Log.Volume().String() {
			return // this log's name is damaged, so it may belong to any volume
		}
		logs[n.Name] = n.Log
	}
	o := s.ServerOptions(nil, nil)
	volumes := o.Named()
	for i := range volumes {
		if why := datadir.Renamed(&volumes[i], volumes, logs); why != "" {
			p.addf("volume %q: %s", volumes[i].Name, why)
		}
	}
}

func (c *Config) checkLogs(logs []datadir.NamedLog) []error {
	var p problems
	nameless := false
	for _, n := range logs {
		if n.Name == n.Log.Volume().String() {
			nameless = true
			p.add(fmt.Errorf("a volume whose name is damaged, %s: %w; %s", n.Name, n.Err, datadir.DamagedLogHint(true)))
		}
	}
	created, _ := c.Catalog()
	for _, v := range c.declaredVolumes() {
		want := datadir.Image{}
		i := slices.IndexFunc(logs, func(n datadir.NamedLog) bool { return n.Name == v.Name })
		if i < 0 && nameless {
			continue // the nameless log may be this volume's, so its size is unknown
		}
		if i >= 0 {
			err := logs[i].Err
			if _, isAnchor, _ := datadir.LoadHome(logs[i].Log); isAnchor && (err == nil || errors.Is(err, stores.ErrUnreachable)) {
				continue // findDisks reports a missing journal, and the server replaces a lost log
			}
			next := datadir.DamagedLogHint(false)
			if err == nil {
				_, want, err = datadir.LoadSaved(logs[i].Log)
				next = datadir.DamagedLogHint(true)
			}
			if err != nil {
				p.add(fmt.Errorf("volume %q: %w; %s", v.Name, err, next))
				continue
			}
		}
		path := v.ImagePath(c.Data)
		if i := slices.IndexFunc(created, func(e datadir.Entry) bool { return e.Name == v.Name && !e.IsRemoved() }); i >= 0 {
			if at := created[i].Path(c.Data); v.Image == "" || c.onDisk(at) || volume.ImageThere(at) == nil {
				path = at // a renamed volume keeps its image path
			}
		}
		if _, linked := lvm.Linked(path); linked || c.onDisk(path) {
			continue // the server itself activates and grows such an image
		}
		err := image.Fits(path, cmp.Or(want.Size, int64(v.Size)), want.Grow)
		if err == nil && want.Size != 0 {
			err = volume.ImageThere(path)
		}
		if errors.Is(err, image.ErrSize) || errors.Is(err, fs.ErrNotExist) { // checkImage reports other errors
			p.add(fmt.Errorf("volume %q: image %s: %w", v.Name, path, err))
		}
	}
	return p
}

package config

import (
	"fmt"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"maps"
	"slices"
)

// Comes from: a parsed configuration. Does: lists every validation rule once. Goes to: check and reload,
// which reject any violation, and serve, which acts on the rule's severity.

// A rule finds one kind of mistake.
type rule struct {
	name     string
	severity severity
	// reload is set if the rule also applies when a running server reloads. The other rules inspect resources that a
	// running server holds.
	reload bool
	find   func(*checker, *problems)
}

// severity determines how serve reacts to a violation.
type severity int

const (
	// fatal: the configuration must change. serve exits with ExitConfig.
	fatal severity = iota + 1
	// transient: the host may be ready by the next start. serve exits with ExitError.
	transient
	// volumeOnly: one volume stays offline. The server applies the same checks when it opens the image, logs
	// the error and retries.
	volumeOnly
	// warning: the server logs it and starts.
	warning
)

// textRules are the checks that need only the configuration, and not the host.
var textRules = []rule{
	{"identity", fatal, true, (*checker).checkIdentity},
	{"addresses", fatal, true, (*checker).checkAddresses},
	{"local users", fatal, true, (*checker).checkLoopback},
	{"servers", fatal, true, (*checker).checkServers},
	{"TLS settings", fatal, true, (*checker).checkTLS},
	{"volumes", fatal, true, (*checker).checkVolumes},
	{"other settings", fatal, true, (*checker).checkOtherSettings},
	{"images", fatal, true, (*checker).checkImages},
	{"disks", fatal, true, (*checker).checkDisks},
	{"hook", fatal, true, (*checker).checkHook},
	{"archive", fatal, true, (*checker).checkArchive},
	{"what the replication takes", fatal, true, (*checker).checkOptions},
}

// hostRules are the checks of a configuration that inspect this host, such as its directories, keys and images. They
// change nothing.
var hostRules = []rule{
	{"data directory", transient, true, findDataDir},
	{"data directory's files", transient, false, findDataFiles},
	{"data directory in use", transient, false, findDataInUse},
	{"data directory's server", transient, false, findDataIdentity},
	{"journal's directory", transient, false, findJournal},
	{"key files", transient, true, findKeyFiles},
	{"archive's key", transient, true, findArchiveKey},
	{"archive's credentials", warning, true, findArchiveSecrets},
	{"socket's owner", transient, true, findSocketOwner},
	{"owners of connections", warning, true, findSocketDiagnostics},
	{"hook's program", warning, true, findHook},
	{"server's certificate", warning, true, findPeerIdentity},
	{"certificates' time", warning, false, findExpired},
	{"permitted volumes", warning, true, findPermissions},
	{"image", volumeOnly, true, findImages},
	{"removed disks", volumeOnly, true, findRemovedDisks},
	{"disks on this host", volumeOnly, false, findDisks},
	{"logical volumes", volumeOnly, false, findLogicalVolumes},
	{"image of two volumes", volumeOnly, true, findSharedImages},
	{"size of an image's file", volumeOnly, true, findLongImages},
	{"saved state", volumeOnly, false, findSaved},
	{"renamed volume", volumeOnly, false, findRenamed},
}

// checker holds the configuration and the host state that rules share.
type checker struct {
	*Config
	// usesImage is set during a reload, and reports whether an image already belongs to the running server.
	// Problems with such an image must not block the reload.
	usesImage func(image string) bool

	journal *journal.Journal // a stopped server's journal, opened on first use
	logs    []datadir.NamedLog
	created map[record.VolumeID]bool // the volumes that were created by command, including removed ones
	logsErr error
	loaded  bool

	disksWork bool // findDisks has found no disk that is missing or hangs

	notes []string // harmless findings of the rules
}

// dataUsable reports whether the data directory can be inspected. If not, findDataDir, findDataInUse or
// findJournal reports why.
func (s *checker) dataUsable() bool {
	return checkWritableDir("data", s.Data) == nil && CheckDataFree(s.Data) == nil && s.checkJournal() == nil
}

func (s *checker) close() {
	if s.journal != nil {
		_ = s.journal.Close() // the journal was opened read-only
	}
}

// find runs the rules selected by want.
func (s *checker) find(rules []rule, want func(*rule) bool) []error {
	var p problems
	for i := range rules {
		if want(&rules[i]) {
			rules[i].find(s, &p)
		}
	}
	return p
}

// Check returns all problems of the configuration that do not depend on the host, in the order of textRules.
func (c *Config) Check() []error {
	return (&checker{Config: c}).find(textRules, func(*rule) bool { return true })
}

// CheckHost returns the problems on this host that would stop the server or one of its volumes, and notes on outdated
// settings and likely typos.
func (c *Config) CheckHost() (wrong []error, outdated []string) {
	s := &checker{Config: c}
	defer s.close()
	// Call savedMembers before the rules run, because it sets MemberOf, which tells the rules which volumes this server
	// holds.
	outdated = append(s.savedMembers(), slices.Sorted(maps.Values(c.IgnoredSections()))...)
	wrong = s.hungImages()
	if len(wrong) > 0 {
		return wrong, outdated
	}
	wrong = s.find(hostRules, func(*rule) bool { return true })
	return wrong, slices.Concat(outdated, s.notes, c.slips)
}

// CheckStart returns the problems that prevent startup and those that are only logged. Volume problems are
// reported when the volume is opened.
func (c *Config) CheckStart() (stops, warnings []error) {
	s := &checker{Config: c}
	defer s.close()
	does := func(what severity) func(*rule) bool { return func(r *rule) bool { return r.severity == what } }
	return s.find(hostRules, does(transient)), s.find(hostRules, does(warning))
}

// CheckReload is CheckHost for a running server. It skips the images for which holds returns true.
func (c *Config) CheckReload(holds func(image string) bool) []error {
	s := &checker{Config: c, usesImage: holds}
	wrong, err := disks.Look(new(disks.Lookups), c.Source(), reloadCheckWait, func() ([]error, error) {
		if hung := s.hungImages(); len(hung) > 0 {
			return hung, nil
		}
		return s.find(hostRules, func(r *rule) bool { return r.reload }), nil
	})
	if err != nil {
		return []error{fmt.Errorf("the files of the configuration were not checked within %v, because a file system hangs", reloadCheckWait)}
	}
	return wrong
}

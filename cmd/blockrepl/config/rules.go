package config

import (
	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a configuration that could be read. Does: lists what may be wrong with it,
// each kind once. Goes to: check and a reload, which refuse a configuration for any of it,
// and serve, which does what the rule says.

// A rule finds one kind of mistake.
type rule struct {
	name     string
	severity severity
	// reload: it holds for a server that runs, too. What the others look at is its own.
	reload bool
	find   func(*checker, *problems)
}

// severity is what serve does about a mistake.
type severity int

const (
	// fatal: only another configuration helps. serve ends with exitConfig.
	fatal severity = iota + 1
	// transient: the host may be right by the next start. serve ends with exitError.
	transient
	// volumeOnly: one volume takes no part until its image can be opened, which is tried again
	// and again; the server opens it by the same rules, and tells it then.
	volumeOnly
	// warning: the server starts and logs it.
	warning
)

// textRules need nothing but the configuration.
var textRules = []rule{
	{"identity", fatal, true, inText((*Config).checkIdentity)},
	{"addresses", fatal, true, inText((*Config).checkAddresses)},
	{"servers", fatal, true, inText((*Config).checkServers)},
	{"TLS settings", fatal, true, inText((*Config).checkTLS)},
	{"volumes", fatal, true, inText((*Config).checkVolumes)},
	{"other settings", fatal, true, inText((*Config).checkRest)},
	{"hook", fatal, true, inText((*Config).checkHook)},
	{"archive", fatal, true, inText((*Config).checkArchive)},
	{"what the replication takes", fatal, true, inText((*Config).checkOptions)},
}

// hostRules look at this host, and change nothing.
var hostRules = []rule{
	{"data directory", transient, true, findDataDir},
	{"data directory's files", transient, false, findDataFiles},
	{"data directory in use", transient, false, findDataInUse},
	{"data directory's server", transient, false, findDataIdentity},
	{"key files", transient, true, findKeyFiles},
	{"archive's key", transient, true, findArchiveKey},
	{"archive's credentials", warning, true, findArchiveSecrets},
	{"socket's owner", transient, true, findSocketOwner},
	{"hook's program", warning, true, findHook},
	{"server's certificate", warning, true, findPeerIdentity},
	{"certificates' time", warning, false, findExpired},
	{"permitted volumes", warning, true, findPermissions},
	{"image", volumeOnly, true, findImages},
	{"image of two volumes", volumeOnly, true, findSharedImages},
	{"size of an image's file", volumeOnly, true, findLongImages},
	{"saved state", volumeOnly, false, findSaved},
	{"renamed volume", volumeOnly, false, findRenamed},
}

func inText(check func(*Config, *problems)) func(*checker, *problems) {
	return func(s *checker, p *problems) { check(s.Config, p) }
}

// checker is a configuration on its host, as the rules see it.
type checker struct {
	*Config
	// holds says, at a reload, which images the running server has open or would have:
	// what was wrong with them at its start, or is by now, is not for a reload to refuse.
	holds func(image string) bool

	journal *journal.Journal // of a stopped server, once it was looked into
	logs    []datadir.NamedLog
	created map[record.VolumeID]bool // those of logs that are no table's, removed ones too
	logsErr error
	loaded  bool
}

// dataUsable says whether the data directory can be looked into: else findDataDir has told
// what is wrong, and findDataInUse who has it.
func (s *checker) dataUsable() bool {
	return checkWritableDir("data", s.Data) == nil && CheckDataFree(s.Data) == nil
}

func (s *checker) close() {
	if s.journal != nil {
		_ = s.journal.Close() // nothing was written
	}
}

// find gives what the rules find that want says yes to.
func (s *checker) find(rules []rule, want func(*rule) bool) []error {
	var p problems
	for i := range rules {
		if want(&rules[i]) {
			rules[i].find(s, &p)
		}
	}
	return p
}

// Check gives everything that is wrong with the text, in the order of the file; empty when
// the configuration can be used on some host.
func (c *Config) Check() []error {
	return (&checker{Config: c}).find(textRules, func(*rule) bool { return true })
}

// CheckHost gives everything on this host that would stop a server with c, or one of
// its volumes; and what is outdated in c, and harms nothing.
func (c *Config) CheckHost() (wrong []error, outdated []string) {
	s := &checker{Config: c}
	defer s.close()
	outdated = append(s.savedMembers(), c.removedTables()...) // first: it finds volumes of this server
	return s.find(hostRules, func(*rule) bool { return true }), outdated
}

// CheckStart gives what keeps a server with c from starting now, and what it has to tell.
// What is wrong with a volume is told when that is opened.
func (c *Config) CheckStart() (stops, warnings []error) {
	s := &checker{Config: c}
	defer s.close()
	does := func(what severity) func(*rule) bool { return func(r *rule) bool { return r.severity == what } }
	return s.find(hostRules, does(transient)), s.find(hostRules, does(warning))
}

// CheckReload is checkHost for a server that runs.
func (c *Config) CheckReload(holds func(image string) bool) []error {
	s := &checker{Config: c, holds: holds}
	return s.find(hostRules, func(r *rule) bool { return r.reload })
}

package config

import (
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/volume/archiver"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// Comes from: the [archive] section of the configuration. Does: validates it. Goes to: package server, which uploads
// the records.

// Archive configures the archive that receives all volumes' records outside the cluster.
type Archive struct {
	URL       string        `toml:"url"`        // "" disables archiving
	Key       string        `toml:"key"`        // path of the key file; "": nothing is encrypted
	Every     term.Duration `toml:"every"`      // interval between uploads of records
	Bases     term.Duration `toml:"bases"`      // interval between full backups (bases)
	Keep      term.Duration `toml:"keep"`       // retention: older states are deleted; 0 keeps all
	KeepBases int           `toml:"keep_bases"` // number of full backups kept regardless of age
	// OldStandbys says whether standby volumes on release 0.4.0 follow this archive. If it is nil, the server guesses.
	OldStandbys *bool `toml:"old_standbys"`
}

func defaultArchive() Archive {
	return Archive{Every: term.Duration(archiver.DefaultEvery), Bases: term.Duration(archiver.DefaultBases), KeepBases: 2}
}

func (c *Config) checkArchive(p *problems) {
	a := &c.Archive
	if a.URL == "" {
		if a.Key != "" {
			p.addf("archive: key without a url")
		}
		return
	}
	if _, err := archive.Open(a.URL); err != nil {
		p.add(err)
	}
	if d := time.Duration(a.Every); d < time.Second || d > time.Hour {
		p.addf("archive: every %s: want 1s to 1h", a.Every)
	}
	if d := time.Duration(a.Bases); d < time.Minute {
		p.addf("archive: bases %s: want 1m or more", a.Bases)
	}
	if a.Keep < 0 || a.Keep > 0 && a.Keep < a.Bases {
		p.addf("archive: keep %s: want 0, which keeps everything, or at least %s, the time between two bases (full backups)", a.Keep, a.Bases)
	}
	if a.KeepBases < 1 {
		p.addf("archive: keep_bases %d: want 1 or more", a.KeepBases)
	}
}

// findArchiveKey checks that the key is readable.
func findArchiveKey(s *checker, p *problems) {
	_, err := archive.ReadKey(s.Archive.Key)
	p.add(err)
}

// findArchiveSecrets checks the credentials file. Credentials in the environment are not checked, since only
// the server may have them.
func findArchiveSecrets(s *checker, p *problems) {
	if s.Archive.URL != "" {
		p.add(archive.FindSecrets(s.Archive.URL))
	}
}

// archiveTryMax is the timeout of Probe, which uploads and downloads 32 MiB. If the store does not answer at all, Probe
// fails much sooner.
const archiveTryMax = 10 * time.Minute

// Probe tests that the archive can store, return, replace, list and delete objects with the server's settings. It
// returns notes on the result.
func (a *Archive) Probe(ctx context.Context) (notes []string, err error) {
	o, err := a.Options()
	if err != nil {
		return nil, err
	}
	if o == nil {
		return []string{"there is no archive to try: [archive] has no url"}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, archiveTryMax)
	defer cancel()
	warnings, err := archive.Try(ctx, o.Store, o.Key)
	if err != nil {
		return nil, fmt.Errorf("archive: %w", err)
	}
	notes = []string{fmt.Sprintf("the archive %s takes objects, gives them back, replaces, lists and deletes them", o.Store)}
	for _, warning := range warnings {
		notes = append(notes, "archive: "+warning)
	}
	return notes, nil
}

// Options opens the store and reads the key. It returns nil if no archive is configured.
func (a *Archive) Options() (*archiver.Options, error) {
	if a.URL == "" {
		return nil, nil
	}
	store, err := archive.Open(a.URL)
	if err != nil {
		return nil, err
	}
	key, err := archive.ReadKey(a.Key)
	if err != nil {
		return nil, err
	}
	return &archiver.Options{Store: store, Key: key, Every: time.Duration(a.Every), Bases: time.Duration(a.Bases),
		Keep: archive.Keep{Age: time.Duration(a.Keep), Count: a.KeepBases}, OldStandbys: a.OldStandbys}, nil
}

package config

import (
	"context"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl"
	"github.com/blockrepl/blockrepl/blockrepl/archive"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// Comes from: the [archive] table. Does: says what is wrong with it. Goes to: the replication, which sends the
// volumes' records there.

// Archive is where the records of all volumes go outside the cluster.
type Archive struct {
	URL       string        `toml:"url"`        // "": nowhere
	Key       string        `toml:"key"`        // a file; "": nothing is encrypted
	Every     term.Duration `toml:"every"`      // records are sent so often
	Bases     term.Duration `toml:"bases"`      // and the content
	Keep      term.Duration `toml:"keep"`       // older moments are deleted; 0: none are
	KeepBases int           `toml:"keep_bases"` // so many bases stay, however old
}

func defaultArchive() Archive {
	return Archive{Every: term.Duration(blockrepl.DefaultArchiveEvery), Bases: term.Duration(blockrepl.DefaultArchiveBases), KeepBases: 2}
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
		p.addf("archive: keep %s: want 0, which keeps everything, or at least %s, the time between two bases", a.Keep, a.Bases)
	}
	if a.KeepBases < 1 {
		p.addf("archive: keep_bases %d: want 1 or more", a.KeepBases)
	}
}

// findArchiveKey looks whether the key can be read.
func findArchiveKey(s *checker, p *problems) {
	_, err := archive.ReadKey(s.Archive.Key)
	p.add(err)
}

// findArchiveSecrets looks whether the file with credentials is usable. Those of the environment may be the server's only.
func findArchiveSecrets(s *checker, p *problems) {
	if s.Archive.URL != "" {
		p.add(archive.FindSecrets(s.Archive.URL))
	}
}

// archiveTryMax bounds how long a store may take to prove itself.
const archiveTryMax = time.Minute

// Probe uses the archive as the server will.
func (a *Archive) Probe(ctx context.Context) (note string, err error) {
	o, err := a.Options()
	if err != nil {
		return "", err
	}
	if o == nil {
		return "there is no archive to try: [archive] has no url", nil
	}
	ctx, cancel := context.WithTimeout(ctx, archiveTryMax)
	defer cancel()
	if err := archive.Try(ctx, o.Store, o.Key); err != nil {
		return "", fmt.Errorf("archive: %w", err)
	}
	return fmt.Sprintf("the archive %s takes objects, gives them back and deletes them", o.Store), nil
}

// Options gives nil without an archive. What cannot be opened was refused before.
func (a *Archive) Options() (*blockrepl.ArchiveOptions, error) {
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
	return &blockrepl.ArchiveOptions{Store: store, Key: key, Every: time.Duration(a.Every), Bases: time.Duration(a.Bases),
		Keep: archive.Keep{Age: time.Duration(a.Keep), Count: a.KeepBases}}, nil
}

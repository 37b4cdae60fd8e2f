package config

import (
	"fmt"
	"reflect"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/destination"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
)

// Comes from: the [archive] section of the configuration, and the cluster's archive setting in the data directory.
// Does: validates the section, and says which of the two applies. Goes to: package server, which uploads the records.

// Archive configures the archive that receives all volumes' records outside the cluster.
type Archive = uploader.Settings

func (c *Config) checkArchive(p *problems) { *p = append(*p, c.Archive.Problems()...) }

// findArchiveKey checks that the key is readable.
func findArchiveKey(s *checker, p *problems) {
	_, err := archive.ReadKey(s.Archive.Key)
	p.add(err)
}

// findArchiveSecrets checks the credentials file. Credentials in the environment are not checked, since only
// the server may have them.
func findArchiveSecrets(s *checker, p *problems) {
	if s.Archive.URL != "" {
		p.add(objstore.FindSecrets(s.Archive.URL))
	}
}

// ArchiveInUse is the archive that a server with some configuration uses.
type ArchiveInUse struct {
	Settings Archive  // without a URL if the server has no archive
	Notes    []string // say whether the table or the cluster's setting applies
	Problem  error    // why this host cannot use the cluster's setting
}

// ClusterArchive returns the cluster's archive setting as this server has stored it. It has no URL if there is none, or
// if this release cannot read it.
func (c *Config) ClusterArchive() Archive {
	settings, err := uploader.ParseSettings(backupmeta.ArchiveIn(c.directory()).Values)
	if err != nil {
		return uploader.DefaultSettings()
	}
	return settings
}

// EffectiveArchive returns the table [archive] if it has a URL, and otherwise the cluster's setting.
func (c *Config) EffectiveArchive() Archive {
	if c.Archive.URL != "" {
		return c.Archive
	}
	return c.ClusterArchive()
}

// ArchiveInUse returns the archive that the server uses, and checks the files that the cluster's setting names.
func (c *Config) ArchiveInUse() ArchiveInUse {
	setting := backupmeta.ArchiveIn(c.directory())
	use := ArchiveInUse{Settings: c.Archive}
	if !setting.IsSet() {
		return use
	}
	if c.Archive.URL != "" {
		use.Notes = []string{"the table [archive] overrides the cluster's archive setting on this server; to use that setting, remove the table"}
		return use
	}
	if !reflect.DeepEqual(c.Archive, uploader.DefaultSettings()) {
		use.Notes = []string{"the table [archive] has no url, so its keys are ignored, and the cluster's archive setting applies"}
	}
	o, err := destination.Open(setting, (*Archive).Options)
	switch {
	case err == nil:
		use.Settings = o.Settings
	case c.Door:
		use.Notes = append(use.Notes, "this door cannot list or open backups, because it cannot use the cluster's archive setting: "+err.Error())
	default:
		use.Problem = fmt.Errorf("this server cannot use the cluster's archive setting: %w", err)
	}
	return use
}

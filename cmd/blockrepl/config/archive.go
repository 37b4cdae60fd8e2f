package config

import (
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/volume/archiver"
)

// Comes from: the [archive] section of the configuration. Does: validates it. Goes to: package server, which uploads
// the records.

// Archive configures the archive that receives all volumes' records outside the cluster.
type Archive = archiver.Settings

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
		p.add(archive.FindSecrets(s.Archive.URL))
	}
}

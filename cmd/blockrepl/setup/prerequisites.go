package setup

import (
	"cmp"
	"net/url"
	"slices"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// Prerequisites lists what the cluster's shared settings need on a joining host, apart from the configuration file.
type Prerequisites struct {
	Files       []string // files that the settings name and this host lacks
	Directory   string   // the directory of a file:// archive, or ""
	Unmounted   bool     // this host lacks Directory
	Credentials bool     // the archive's S3 credentials must be set in the environment
}

// PrerequisitesOf compares the settings with this host.
func PrerequisitesOf(s *config.Shared) (p Prerequisites) {
	if s.CA != config.SharedCA {
		p.Files = append(p.Files, s.CA)
	}
	if s.Hook != nil && len(s.Hook.Command) > 0 {
		p.Files = append(p.Files, s.Hook.Command[0])
	}
	if archive := cmp.Or(s.Archive, s.ClusterArchive); archive != nil {
		p.Files = append(p.Files, archive.Key)
		switch u, err := url.Parse(archive.URL); {
		case err != nil:
		case u.Scheme == "file":
			p.Directory = u.Path
		case u.Scheme == "s3":
			file := u.Query().Get("credentials")
			p.Files = append(p.Files, file)
			p.Credentials = file == ""
		}
	}
	p.Files = slices.DeleteFunc(p.Files, func(path string) bool { return path == "" || exists(path) })
	p.Unmounted = p.Directory != "" && !exists(p.Directory)
	return p
}

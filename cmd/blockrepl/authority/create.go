package authority

import (
	"os"
	"path/filepath"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// Validity is how long certificates are valid by default. The CA is valid twice as long.
const Validity = 5 * 365 * 24 * time.Hour

// Created is what Create has made, or would make in a dry run.
type Created struct {
	CA     string          // the path of the CA's certificate
	CAMade bool            // the CA is new
	Made   []cert.Request  // the requests that had no directory
	Paths  []string        // the directory of each of Made
	Kept   []cert.Existing // the certificates that existed already
	// ForeignCA is set if the CA that has signed belongs to another cluster, CACluster. That is no error, because two
	// clusters may share a CA.
	ForeignCA bool
	CACluster string
	Changed   bool // a CA or a certificate was written; also valid beside an error
}

// Create issues the requested certificates below dir, with the CA there or a new one. It overwrites nothing.
func Create(dir, cluster string, requests []cert.Request, valid time.Duration, dryRun bool) (Created, error) {
	c, err := planCreation(dir, cluster, requests)
	if err != nil {
		return c, err
	}
	if valid < time.Hour {
		return c, term.Usagef("cert create: --valid %s: want at least 1h", valid)
	}
	if dryRun {
		c.CAMade = !exists(c.CA)
		if _, err := cert.OpenCA(c.CA, filepath.Join(dir, "ca", "ca-key.pem")); err != nil && !c.CAMade {
			return c, term.Usagef("cert create: %w", err)
		}
		return c, nil
	}
	ca, err := cert.OpenOrCreateCA(filepath.Join(dir, "ca"), cluster, 2*valid)
	if err != nil {
		return c, err
	}
	c.CAMade = ca.Created
	c.Changed = ca.Created
	for i, r := range c.Made {
		if err := ca.Issue(c.Paths[i], cluster, r, valid); err != nil {
			return c, err
		}
		c.Changed = true
	}
	own, known := ca.Cluster()
	c.CACluster = own
	c.ForeignCA = known && own != cluster && len(c.Made) > 0
	return c, nil
}

// ClusterOf returns the name of the cluster for which the CA below dir was made, or "" if there is no such CA.
func ClusterOf(dir string) string {
	ca, err := cert.OpenCA(filepath.Join(dir, "ca", "ca-cert.pem"), filepath.Join(dir, "ca", "ca-key.pem"))
	if err != nil {
		return ""
	}
	if name, known := ca.Cluster(); known {
		return name
	}
	return ""
}

// planCreation checks every directory before any certificate is written.
func planCreation(dir, cluster string, requests []cert.Request) (c Created, err error) {
	c = Created{CA: filepath.Join(dir, "ca", "ca-cert.pem"), Paths: []string{}}
	var there []cert.Request
	for _, r := range requests {
		path := filepath.Join(dir, r.Dir)
		switch {
		case !exists(path):
			c.Made = append(c.Made, r)
			c.Paths = append(c.Paths, path)
		case r.Listed:
			there = append(there, r)
		default:
			return c, term.Usagef("cert create: %s exists, and nothing is overwritten: move it away to renew it", path)
		}
	}
	c.Kept, err = cert.CheckExisting(dir, cluster, there)
	return c, err
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// Package setup writes a server's configuration and keys: for a new cluster (Plan.Write, InstallBundle), or for a host
// that joins a running one (Invite, Join). It also gives a server its disks (AddDisk, ReplaceDisk). It overwrites no
// setting, starts nothing and prints nothing.
package setup

// Package backupmeta defines the entries that backups keep in the cluster's directory. It is pure.
//
//	archive.go  the cluster's archive setting
//	follow.go   a policy to follow an archive
//	restore.go  the rows of a restore job
package backupmeta

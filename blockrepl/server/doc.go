// Package server puts one server together. It opens the data directory, starts the volumes (package volume) and the
// controllers (cluster/), connects them with each other, and stops them in order. Package admin and the daemon use it.
//
// # Files
//
//	server.go, options.go   startup and shutdown
//	server_catalog.go       the volumes of the catalog, at startup
//	config_sections.go      volumes defined by [[volume]] sections
//	finish.go               options that a new volume gets once it runs
//	calls.go                the commands that a server sends by itself
//	status.go, events.go    reports to the operator; also jobs.go
//	exports.go              the volumes that clients can open
//	directory.go            the directory, trust and membership
//	lifecycle.go            the running volumes, for the commands that create, rename and remove them
//	sources.go              the archives and snapshots that a restore or a clone reads
//
// The comment of Server lists its goroutines, and that of volume.Volume those of each volume.
package server

// Package daemon runs a server process. It connects package nbd to package server, which do not import
// each other, and makes no replication decisions.
//
//	daemon.go, listen.go  [Run]: startup, listeners, signals, systemd, shutdown
//	export*.go, disk.go   NBD exports: names, identities, permissions, requests
//	reload*.go            applying a new configuration on SIGHUP
//	remote.go             authorizing commands from other hosts
//	invitations*.go       the server side of invite and join
//	heap.go               the Go memory limit and huge pages
//
// Run starts one goroutine per listener, and one each for reloads, balancing and the memory limit. All
// exit before it returns, except a reload that is blocked reading a file.
package daemon

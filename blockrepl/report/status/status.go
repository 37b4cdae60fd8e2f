// Package status gathers the status and the list of volumes, of one server and of the cluster. It asks the volumes, the
// disks and the peers, has package overview merge their reports, and changes nothing. It does not check who may see
// what; package admin does.
//
//	report.go     the status of this server and its volumes
//	trouble.go    adds the problems of this server's disks and clients to a volume's status
//	poll.go       the status of the whole cluster
//	list.go       the list of volumes
//	selection.go  which volumes a request for either means, and which servers it needs
//	calls.go      the queries between servers
//
// To extend the status, add a field to client.VolumeStatus and set it in report.go.
package status

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/journaltool"
	"io/fs"
)

// Options has what only the program that runs a server knows. Each function may be nil.
type Options struct {
	LimitedDoors   func() []client.ServerStatus      // the doors (proxies) that are not members of the cluster
	Certificates   func() []client.CertificateStatus // the certificates that the server depends on
	MaxConnections int                               // the server's limit of NBD connections
	Root           fs.FS                             // the host's file system, for the kernel's reports; may be nil
}

// Reporter gathers the status on one server. It is safe for concurrent use.
type Reporter struct {
	server *server.Server
	host   *operation.Host
	opt    Options

	epochs journaltool.EpochCache
	// pollSlots is a semaphore that bounds how many polls of the whole cluster run at once.
	pollSlots chan struct{}
}

// New returns the Reporter of a server, which need not be started yet. The host's plugs add to each status.
func New(host *operation.Host, o Options) *Reporter {
	return &Reporter{server: host.Server, host: host, opt: o, pollSlots: make(chan struct{}, pollsMax)}
}

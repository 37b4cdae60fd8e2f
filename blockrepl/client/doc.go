// Package client is the Go client library of blockrepl. It creates volumes, queries their status, sends
// commands, and reads and writes data. It contains no server code.
//
// There are two entry points. A [Client] talks to one server's admin address (configuration key admin). Each
// server reports its own view: only a volume's master knows lags and waits, and each request type documents
// which server handles it. [Open] returns a [Disk] that uses the servers' NBD addresses (key nbd):
//
//	disk, err := client.Open(ctx, "vol0", "10.0.0.1:10809", "10.0.0.2:10809", "10.0.0.3:10809")
//	if err != nil {
//		return err
//	}
//	defer disk.Close()
//	_, err = disk.WriteAt(data, 0) // durable on every server in sync
//
// When a server dies, hangs or is full, the disk waits and fails over to the next without returning an error;
// use [Disk.WithContext] to bound calls. [Opener] has further options, such as TLS and the client's name.
//
//	status.go           Status and its parts: GET /v1/status
//	cluster.go          ClusterStatus: all servers and volumes, from any server
//	events.go           events and their kinds; event_log.go reads the logs of all servers
//	lifecycle.go        creating, listing and removing volumes
//	narrow.go           the status and the list of some volumes, and pages of the list
//	command.go          for each command its request, its report and its method
//	snapshots.go        past states of a volume; diff.go compares them, clone.go makes a volume of one
//	journal_records.go  records of a server's journal
//	client.go           requests and their errors
//	remote.go           requests to a server on another host
//	addr.go             server addresses
//	open.go             opening a volume
//	disk.go             reading and writing it; session.go keeps its connection, dial.go makes one,
//	                    failover.go picks the server, flight.go the requests to send
//	token.go            the numbers of a client's connections; exportname.go has its other options
//	tenure.go           which token and options each connection gets, so that a lost volume stays lost
//	fence.go            raising a token from outside, so that a lost host can no longer write
//
// The names that the manual and the examples show stay compatible with the last release; docs/clients.md has the
// promise. All other names may change. In JSON, fields are never renamed, and an older server leaves new ones empty.
//
// # A new command
//
//  1. Here, in command.go: the request, the report, and a method of Client beside them.
//  2. In package admin, in commands.go: the function that carries it out.
//  3. In cmd/blockrepl/commands: a file of its own, with the help text.
package client

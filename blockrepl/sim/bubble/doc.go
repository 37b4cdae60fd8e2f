// Package bubble tries to break the promises with the whole server: shell,
// journal on real pebble, image and frames, several of them in one bubble of
// testing/synctest, on file systems that lose what was not synced and a network
// that delays, cuts and damages. It holds tests only.
//
// # Promise
//
// A run follows from its seed. A failure prints the end of the trace, and the command that plays it again.
// Under `go run ./blockrepl/sim/replay` that is exact; under plain `go test` goroutines at the same virtual
// instant interleave differently each time. Tests start at seed 1, unless -fresh draws one.
//
// # Shape
//
//	world     the servers, the log, the end of a run        world_test.go
//	machine   one server's disk, process, crashes           machine_test.go
//	disk      a crashable file system with faults           disk_test.go
//	network   connections; one driver delivers              net_test.go
//	port      what a server sees of the network             port_test.go
//	client    writes, moves elsewhere, sends again          client_test.go
//	operator  commands by the rules that status states      operator_test.go
//	history   what clients saw; is it one disk?             history_test.go
//	schedule  the plans of the profile writers              schedule_test.go
//	fault     what each of them does                        fault_test.go
//	pause     a server that sleeps and wakes up             pause_test.go
//	upset     one disk loses what it had called durable     upset_test.go
//	careless  an operator who does not look                 careless_test.go
//	changes   does the record of changes name each write?   changes_test.go
//	cover     which fault met which state                   cover_test.go
//	exemption what the oracles excuse, and how often        exemption_test.go
//	replay    seeds, traces, and the proof that they repeat replay_test.go
//	shorten   what a failing plan needs                     shorten_test.go
//	fleet     many volumes that heal, and their oracle      fleet*_test.go
//	quota     commands at two servers against one quota     quota_test.go
//	rows      one test for each fault in the manual         row_*_test.go
//	trail     the audit trail, in crashes and partitions    trail_test.go
//
// TestFleet plays the plans of all profiles. In `writers`, several clients fight over one volume, whose history must be that
// of one disk, and the journals are replayed at the end; it has the clients, operator and faults above. The other profiles
// have one writer for each of many volumes, and play everything else at once:
//
//	profile   draws a plan from a seed                      profile_test.go, motif_test.go
//	plan      the cluster and its actions, also as a script plan_test.go, testdata/*.plan
//	trial     performs the actions                          trial_test.go
//	front     NBD and the command line, as users meet them  front_test.go
//	commands  the commands, and what each should change     order*_test.go
//	override  --dry-run, and flags such as --no-majority    override_test.go
//	census    is every command of the program typed?        census_test.go
//	strike    faults that end without a trace               strike_test.go, cut_in_test.go
//	harm      faults that destroy durable bytes             harm_test.go
//	gateway   the hosts of shares, and their clients        gateway_test.go, shares_test.go
//	split     two masters, until the operator resolves      split_test.go
//	files     images that lose their path while open        files_test.go
//	user      the clients, which verify all that they read  user_test.go
//	vm        second starts, migrations and releases        vm_test.go
//	ledger    what clients and operator know from replies   ledger_test.go
//	calm      ends the faults, and waits for health         calm_test.go
//	advice    the operator who obeys each `next:`           advice_test.go
//	audit     compares the cluster with the ledger          audit_test.go
//	stores    where copies lie, and what snapshots take     stores_test.go
//	logs      stores that move, fill and go back in time    logs_test.go
//	meetings  which command met which fault                 meetings_test.go, pairs_test.go
//	random    the tests                                     fleet_random_test.go
//
// # Rules that make a bubble work
//
// No goroutine may sleep while holding a mutex: its waiters are not durably blocked, so virtual time would
// stop. Slow disks therefore sleep only in the fsyncs of the journal's log file and of the high-water marks, which hold
// none. Pebble may still come to wait for such an fsync under its own mutex, so the edited runtime of sim/replay lets
// time pass for goroutines that wait for a mutex of pebble or of the product. Under plain `go test` such a run hangs.
//
// The driver releases one delivery, waits until every goroutine is blocked, sorts the messages sent meanwhile, and only
// then draws their delays.
package bubble

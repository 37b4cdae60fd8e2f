// Package gateway offers a host as a gateway for shares. It is the loop around the state machine of package share/election,
// whose comment has the rules. It speaks only to one server's admin API, and to a [Host].
//
//	host.go     what a gateway needs from its machine
//	run.go      Run: the reports, the server's prompts, and the planned stop
//	worker.go   one share: carries out the steps of its state machine
//	inspect.go  checks of the host, probes, and the verdicts on proposed shares
//	state.go    the bytes that a gateway leaves to the next one
package gateway

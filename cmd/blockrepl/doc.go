// Command blockrepl serves replicated volumes over NBD, and provides the commands that inspect and
// change them.
//
// Its parts are packages:
//
//	commands  the command line: help, flags and output
//	setup     a new server's configuration and keys: setup, invite, join
//	authority the work of the CA's host: create, list, renew and revoke certificates
//	daemon    a running server: listeners, NBD exports, reload, invitations
//	config    the configuration file, flags and environment, and their validation
//	cmdline   arguments, flags for durations, and the layout of help
//
// # Exit status
//
//	0  done
//	1  an error: disk, network, a server's answer
//	2  wrong usage or configuration; nothing was touched (serve: 78)
//	3  refused: the message names the flag that would allow it, or the next step
//	4  status: a volume is not healthy
//	5  split brain: two masters both accepted writes, resolve is needed
//	6  the server does not answer at its admin address
//	78 serve: wrong usage or configuration; restarting does not help until it is corrected
//
// Only commands.Main exits the process.
package main

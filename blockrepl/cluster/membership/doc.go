// Package membership keeps the servers' entries in the directory, and tells the links which servers to reach.
//
// Each server announces its own profile, and repeats that whenever the directory says otherwise. Commands take a
// server in or retire it, on a majority (rule N2). A [[server]] table seeds an entry that anything else outranks,
// so no file brings a retired server back (rule N8).
//
// An entry's Term counts its joins, moves and retirements. While it is zero, a peer that has a table for the server
// dials only that table's address, which may lead through a tunnel or another network.
//
//	membership.go  Servers: the goroutine that follows the directory
//	decide.go      the decisions, as pure functions
//	commands.go    join and retire
//	inherit.go     the files of 0.2.0
package membership

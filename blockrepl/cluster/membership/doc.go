// Package membership keeps the servers' entries in the directory, and tells the links which servers to reach.
//
// Each server announces its own profile, and repeats that whenever the directory says otherwise. Commands add a
// server or retire it, on a majority (rule N2). A [[server]] section of the configuration only seeds an entry, which
// any other change outranks, so no configuration file brings a retired server back (rule N8).
//
// An entry's Term counts its joins, moves and retirements. While it is zero, a peer that has a section for the server
// dials only that section's address, which may lead through a tunnel or another network.
//
//	membership.go  Servers: the goroutine that follows the directory
//	decide.go      the decisions, as pure functions
//	commands.go    join and retire
//	inherit.go     the files of 0.2.0
package membership

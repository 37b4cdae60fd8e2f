// Package audit keeps the audit trail: who has changed what, and who was refused.
//
// The server that receives a command records it. It stores the beginning before the command runs, and the whole entry
// before the command is answered, and has two other servers copy both at once. In the background every server passes
// new lines on to the others, so each holds the whole trail, and idle servers send nothing. A server that is asked for
// the trail first fetches what it lacks, and then reads only its own disk.
//
//	trail.go      Trail: records commands, and writes them
//	flood.go      bounds the refusals of one sender
//	arguments.go  which arguments of a command may be stored
//	exchange.go   copies lines between servers
//	export.go     hands lines to the archive, and takes those of other clusters
//	read.go       answers a query
//	renames.go    follows a query's volume through its renames
//	entry.go      an entry, and what a reader who is limited to projects may see of it
//	store.go      the files, and their index in memory
//	thin.go       deletes the lines of one team from a full lane
//	line.go       the bytes of a line, and of a cursor
//
// No write of a volume waits for the trail. A command waits for at most half a second at each end, does not wait while
// the trail is known to be slow or broken, and never fails because of the trail. While a server's disk fails or hangs, the
// other servers copy its new lines from its memory.
//
// # Format
//
// DATA/audit has three lanes of files, and each lane has its own bound. A flood of refusals therefore pushes out only
// other refusals.
//
//	changes.N     the commands that were not refused
//	refusals.N    the refused requests
//	beginnings.N  the beginning of each command, and later a line with the entry "-" that closes it
//
// A file consists of batches. Each batch is one write, and begins with an empty line:
//
//	blockrepl audit 1 LF
//	LF
//	CRC SP STREAM SP NUMBER SP PREVIOUS SP ID SP ENTRY LF
//	…
//
// CRC is the CRC-32C of the rest of the line, in 8 hexadecimal digits. ENTRY is JSON. STREAM is SERVER/INCARNATION/KIND:
// it names the data directory that wrote the line first, and KIND is c, r or b for the lane. The kind l, in the lane of
// changes, has the commands that a server left unfinished when it was lost for good; any server may write those.
//
// NUMBER ascends within a stream. It is the time in microseconds if possible, so that a data directory that returns
// from a backup reuses no number. PREVIOUS is the number of the stream's line before, which shows if lines are missing.
// A cursor is the newest number of each stream, and so means the same on every server.
//
// A crash can tear only the last batch, which is cut at its first damaged line. Other damaged lines are skipped.
package audit

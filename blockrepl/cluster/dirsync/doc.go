// Package dirsync keeps the cluster's directory (its list of volumes and servers) on every server, doors (proxies)
// included. It stores the metadata of package core/directory, whose comment has the rules, and exchanges it with the
// peers.
//
// # Reading
//
// [Directory.Metadata] returns an immutable copy and takes no lock. It may lag behind the cluster;
// [Directory.Refresh] first asks half of the cluster. [Directory.Watch] reports its changes.
//
// # Writing
//
// A command changes a setting through a [Register]. For other entries,
// a writer copies the part of an entry that it is the authority on, raises that part's version, and passes it to:
//
//   - [Directory.Put], for what a server announces by itself. It returns at once, and the change spreads.
//   - [Directory.Commit], for a command. It returns when a majority has the change on disk. Otherwise it returns a
//     *NoMajorityError of package core/directory, which names the servers to start; force does without the majority.
//
// # Spreading
//
// The server that makes a change sends it to its linked peers, which do not pass it on. Both ends of a new link
// compare digests and fetch the hash buckets that differ. Each server also compares with one peer after another, soon
// after a change and seldom otherwise, so that a change gets past a broken link or the crash of its author.
//
// # Format
//
// DATA/directory is a log of lines: 16 hexadecimal digits, a space, and the JSON of which they are the XXH3-64.
// The first line is {"format":2}, or {"format":3} once the gate of an upgrade is open. The others are entries, which
// merge in any order, and {"merged":true} once the server has merged with a majority.
// A change is appended, and the file is rewritten when most of it is outdated.
// A damaged line is skipped; the server then counts toward no majority until it has merged with one again.
//
//	directory.go  Directory: the metadata, and changes to it
//	view.go       the servers, as this one sees them
//	file.go       the file, and the job that writes it
//	serve.go      requests between servers
//	spread.go     pushing changes and comparing digests
//	commit.go     asking a majority
//	lock.go       letting commands take turns; fetching all entries from a majority
//	register.go   changing a setting
//	projects.go   changing the projects
package dirsync

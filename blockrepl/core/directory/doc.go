// Package directory is the table of a cluster's volumes, servers and revoked certificates, and the rules by
// which servers agree on it. It is pure; package cluster/dirsync stores and exchanges it.
//
// # Rules
//
//   - N1. Entries merge. An entry has one part for each of its authorities, each part has a version, and the higher
//     version wins. The encoding breaks ties, so merging is commutative, associative and idempotent. Nothing is deleted.
//   - N2. A majority of the servers that are not doors stores a change before its command succeeds. A server grants a
//     name only if it knows no other volume or claim with that name. A new or emptied server counts only once a
//     majority of the others has refilled its table.
//   - N3. Only a volume's serving master confirms a name.
//   - N4. Two living volumes of one name open only by id.
//   - N5. A volume whose servers are all away is shown, and only the operator gives it up.
//   - N6. A former member learns it from any server, and serves nothing from its copy.
//   - N7. The certificate of a retired or replaced server, and a revoked one, opens nothing.
//   - N8. The configuration only seeds the directory.
//
// # Files
//
//	entry.go     the kinds of entries, and how two of them merge
//	volume.go    a volume's entry
//	server.go    a server's entry
//	certificate.go  revocations, and the certificate that each server uses
//	follow.go    an order to follow an archive
//	restore.go   the rows of a restore job
//	metadata.go     an immutable table, with its digests
//	grants.go    claims to names and servers
//	majority.go  counting a majority, and when a new server counts
package directory

// Package directory holds the metadata of a cluster: its volumes, servers and revoked certificates, and the rules by
// which servers agree on them. It is pure; package cluster/dirsync stores and exchanges the metadata.
//
// # Rules
//
//   - N1. Entries merge. An entry has one part for each of its authorities, each part has a version, and the higher
//     version wins. The encoding breaks ties, so merging is commutative, associative and idempotent.
//   - N2. A majority of the servers that are not doors (proxies) stores a change before its command succeeds. A server
//     grants a name only if it knows no other volume or claim (a command's lock) with that name. A new or emptied
//     server counts only once it has fetched the metadata from a majority of the others.
//   - N3. Only a volume's serving master confirms a name.
//   - N4. If two living volumes have the same name, they open only by id.
//   - N5. A volume whose servers are all away is still shown, and only the operator gives it up.
//   - N6. A former member of a volume learns of its removal from any server, and serves nothing from its copy.
//   - N7. The certificate of a retired or replaced server, and a revoked one, opens nothing.
//   - N8. The configuration only seeds the directory.
//   - N9. One entry lists all projects, so the patterns of two projects never overlap.
//   - N10. A command makes a project grow only after a majority has stored the growth, and after the entries of a
//     majority together have then shown the project within its quota.
//   - N11. A share becomes servable only after a majority has stored it as pending, and after the entries of a majority
//     together have then shown no other share with its address, port, serial or target.
//   - N12. A server keeps and forwards an entry of a kind that it does not know, and orders it by its "id" and "version".
//   - N13. An entry is deleted when another entry, its owner, shows that nobody needs it. The owner stays, so the
//     deleted entry is ignored when an absent server offers it again.
//   - N14. A command stores a setting only under a ballot that a majority has promised. So a change that missed its
//     majority never displaces a later one.
//
// # Files
//
//	kind.go         how a package defines a kind of entry, as backup/backupmeta and share/sharemeta do
//	entry.go        an entry of any kind; unknown.go, of a later release's kind
//	ballot.go       the ballots and promises of settings
//	volume.go       a volume's entry
//	server.go       a server's entry
//	certificate.go  revocations, and the certificate that each server uses
//	issuance.go     the list of who has which certificate
//	project.go      the list of projects, and the project of a volume; project_removed.go, the removed ones
//	template.go     the snapshots that other projects may clone
//	quota.go        a volume's charge, and the refusal of a quota; package team/quota decides
//	metadata.go     one immutable version of the metadata, with its digests; index.go, its index
//	grants.go       claims to names and servers
//	majority.go     counting a majority, and when a new server counts
package directory

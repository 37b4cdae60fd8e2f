// Package cert issues a cluster's certificates and builds TLS configurations from them.
//
// One [Authority] signs the certificates of servers, clients and admins. Each carries a URI with the
// cluster, role and name of its holder ([IdentityURI]), and servers authenticate each other by that URI.
// Files have the names that QEMU and libnbd expect, and are never overwritten.
//
// [NBDTLS] and [PeerTLS] load the configurations for clients and for other servers. [Rotating] replaces
// the latter while the server runs.
package cert

// Package cert issues a cluster's certificates and builds TLS configurations from them.
//
// One [Authority] signs the certificates of servers, clients and admins. Each carries a URI with the cluster, role and
// name of its holder ([IdentityURI]), and servers authenticate each other by that URI. Files have the names that QEMU
// and libnbd expect, and are never overwritten.
//
// [Keys] are the files that a server has loaded, and give the TLS configurations for clients and for other servers.
// [Rotating] replaces the configuration for other servers while the server runs. A [Renewal] takes the place of the
// configured certificate; renew.go has the steps of renewing.
package cert

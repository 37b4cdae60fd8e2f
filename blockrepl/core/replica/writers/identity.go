package writers

// The table of writers is keyed by identity, and a few identities mean a server's own work. Servers of 0.4.0 expect
// exactly these, so a client that has chosen one of them gets another identity instead.

// ImportIdentity is the client that `volume import` is.
const ImportIdentity = "blockrepl import"

// ClientIdentity returns the identity of the client with that name. It is never one of a server's own.
func ClientIdentity(name string) string {
	if name == RollbackIdentity || name == FollowerIdentity || name == ImportIdentity || IsPopulating(name) {
		return "client/" + name
	}
	return name
}

// IsOwn reports whether an attached identity is a server's own work. A server of 0.4.0 admits a client under
// RollbackIdentity, but no client is attached during a rollback.
func IsOwn(identity string, rollsBack bool) bool {
	return identity == RollbackIdentity && rollsBack || identity == FollowerIdentity || IsPopulating(identity)
}

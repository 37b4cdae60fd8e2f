package writers

// The client map is keyed by identity, and a few identities are reserved for a server's own work. Stored marks
// have exactly these, so a client that has chosen one of them gets another identity instead.

// ImportIdentity is the identity under which `volume import` attaches as a client.
const ImportIdentity = "blockrepl import"

// ClientIdentity returns the identity of the client with that name. It adds a prefix to a name that is reserved for a
// server's own work.
func ClientIdentity(name string) string {
	if isReserved(name) {
		return "client/" + name
	}
	return name
}

func isReserved(name string) bool {
	return name == RollbackIdentity || name == FollowerIdentity || name == ImportIdentity || IsPopulating(name)
}

// IsOwn reports whether an attached identity stands for a server's own work, and not for a client. RollbackIdentity
// counts only during a rollback, when no client is attached, because a client map of release 0.4.0 may list a client of
// that name.
func IsOwn(identity string, rollsBack bool) bool {
	return identity == RollbackIdentity && rollsBack || identity == FollowerIdentity || IsPopulating(identity)
}

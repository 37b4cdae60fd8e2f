package datadir

// DamagedLogHint returns the advice for a volume whose log in the journal is damaged as a whole. nameless means that
// the volume's name is lost too. The server then cannot record anything in the log, and stops treating volumes without
// a log as new.
func DamagedLogHint(nameless bool) string {
	if nameless {
		return "the server starts without this volume: put the data directory back; or, if other servers in sync have all its volumes, start with an empty one, which they fill"
	}
	return "the server sets aside what is damaged when it starts; then this volume must be resynced there"
}

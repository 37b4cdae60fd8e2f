package uploader

// Comes from: twin.go, with what the heartbeats have shown. Does: decides, without I/O, how far a server has ruled out
// that it is a copy of a running machine. Goes to: twin.go, which holds back what the phase forbids.
//
//	unchecked ─▶ booted ─▶ outranked
//	    │           └──────────┴──────▶ alone
//	    └──────▶ started ─▶ listening ────▲
//
// A twin can appear in any phase, and outlasts a restart, so it is no phase; see twinState.

// phase is a server's state under one version of the archive's settings.
type phase int

const (
	// In these phases the server changes nothing in the archive.
	unchecked phase = iota // its earlier heartbeats are not read yet
	booted                 // they come from another boot, which may still run
	outranked              // that boot has stored a further heartbeat

	// In these phases it uploads, but abandons no record that its earlier process has reported.
	started   // it looks restarted, as a copy on the same kernel does too
	listening // it wants to abandon such a record, and leaves its heartbeat for an original to replace

	alone // it has listened, and no original runs
)

// sign is an event that may change the phase.
type sign int

const (
	unreadable     sign = iota // the store has not supplied the heartbeats
	noOtherBoot                // no heartbeat raises a doubt
	otherBoot                  // another boot has reported live volumes
	originalHeard              // and keeps doing so
	wantsToAbandon             // a round has found reported records that the volume lacks
	silence                    // no original has stored a heartbeat for long enough
)

func (p phase) uploads() bool { return p >= started }

func (p phase) after(s sign) phase {
	switch {
	case s == silence && p != started:
		return alone
	case s == wantsToAbandon && p == started:
		return listening
	case p.uploads():
	case s == noOtherBoot:
		return started
	case s == otherBoot:
		return booted
	case s == originalHeard:
		return outranked
	case s == unreadable && p == booted: // so that the status shows the store's error
		return unchecked
	}
	return p
}

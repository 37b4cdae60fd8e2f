package writers

// A break says that the content of a copy has changed without a record, or that a backup differs from the volume (rule
// E1). A base (full backup) from before a break may hold wrong blocks, so no later base inherits from it.

// breakReasonMax bounds the reason in the mark of a break, in bytes.
const breakReasonMax = 256

// Break returns the mark (control record) that declares a break. `journal show` displays why, which must not be empty.
// A server of release 0.5.0 ignores the mark.
func Break(why string) Snapshot {
	return Snapshot{Done: true, Break: why[:min(len(why), breakReasonMax)]}
}

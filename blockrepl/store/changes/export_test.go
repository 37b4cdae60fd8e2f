package changes

// Shorten deletes the oldest run, as a full disk does.
func (r *Record) Shorten() int64 {
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	return r.shortenLocked()
}

package door

import "sync"

// Rule D12: a writer that has read data attaches only if nobody has written since. This file notes when it first read, and
// the master judges; see writers/view.go.

// probedBytes is how much of a disk QEMU reads before its guest runs, to guess the geometry.
const probedBytes = 512

// awaitView makes the client's first read of data note its view. A client without a token has no view, because no server
// could tell its own delayed writes from those of a namesake.
func (d *Disk) awaitView() {
	d.announceView = sync.OnceValue(d.announce)
	d.lacksView.Store(d.isUnattachedWriter() && d.request.Export.Token != 0)
}

// needsView reports whether the read of p at off must be preceded by takeView.
func (d *Disk) needsView(p []byte, off int64) bool {
	return d.lacksView.Load() && off+int64(len(p)) > probedBytes
}

// read reads from upstream l, and first notes the client's view if necessary.
func (d *Disk) read(l *upstream, p []byte, off int64) error {
	if d.needsView(p, off) {
		if err := d.takeView(l); err != nil {
			return err
		}
	}
	return l.ReadAt(l.ctx, p, off)
}

// takeView notes the commit number for the client's request to attach. It also adds the number to the client's arrival, and
// waits for that commit, because the client's cache outlasts this connection and this server.
func (d *Disk) takeView(l *upstream) error {
	if _, err := l.SizeNow(l.ctx); err != nil { // brings l.Position up to date
		return err
	}
	d.group.noteView(l.Position())
	select {
	case <-d.announceView().done:
		d.lacksView.Store(false)
		return nil
	case <-l.ctx.Done():
		return l.ctx.Err()
	}
}

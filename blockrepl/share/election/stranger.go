package election

import "time"

// Comes from: gateway.go, with the results of CallFindStranger. Does: keeps rules G16 and G17. Goes to: CallRenew and
// CallSilence, and the gateway's reports.

// addressWatch is what a gateway knows, in one tenure, of other hosts at the share's address.
type addressWatch struct {
	searchedAt time.Duration // when the last search ended
	searched   bool
	freeUntil  time.Duration // the address may be claimed until then

	stranger      string // the host that has answered last, or "" once it counts as gone
	since, seenAt time.Duration
	goneAt        time.Duration // silence counts only from then on
	yielded       bool          // the gateway has left the address to that host
	cutOffUntil   time.Duration // until then the gateway counts as having been cut off from its clients
}

// lasts reports whether the stranger has answered for longer than an earlier holder could have.
func (w *addressWatch) lasts() bool { return w.stranger != "" && w.seenAt-w.since > Lease+leaseSlack }

// searchAt returns when the next search is due. A silent holder keeps searching, so that it can resume at once.
func (w *addressWatch) searchAt(answering bool) time.Duration {
	switch {
	case !w.searched:
		return 0
	case !answering && w.stranger != "" && !w.lasts():
		return w.searchedAt + predecessorPause
	case !answering, w.stranger != "", w.searchedAt < w.cutOffUntil:
		return w.searchedAt + searchPause
	}
	return w.searchedAt + calmSearchPause
}

// noteStranger takes a search that has found a stranger.
func (g *Gateway) noteStranger(now time.Duration, stranger string) {
	w := &g.watch
	if w.stranger == "" {
		w.since = now
	}
	w.stranger = stranger
	w.seenAt = now
	w.freeUntil = 0
	w.yielded = w.yielded || !g.answering || now < w.cutOffUntil || w.lasts() && g.clients.connected == 0
	switch {
	case w.yielded && w.lasts():
		w.goneAt = now + strangerKept
	case g.confirmed: // earlier holders are silent by now, so do not let one lost answer free the address
		w.goneAt = now + Lease
	}
}

// mayRenew reports whether the gateway may claim the address, or keep it.
func (g *Gateway) mayRenew(now time.Duration) bool {
	return !g.floats || g.answering || now < g.watch.freeUntil
}

// needsSearch reports whether CallFindStranger is due. The search runs beside the takeover, and so adds no pause to it.
func (g *Gateway) needsSearch(now time.Duration) bool {
	return g.floats && !g.searching && (g.phase == Taking || g.phase.Holds()) && g.isDue(now, g.watch.searchAt(g.answering))
}

// Searched takes the result of CallFindStranger: the other host that answers at the share's address, or "".
func (g *Gateway) Searched(now time.Duration, stranger string, err error) {
	g.searching = false
	if g.phase != Taking && !g.phase.Holds() {
		return
	}
	g.watch.searched = true
	g.watch.searchedAt = now
	switch {
	case err != nil && g.phase == Exported && !g.mayRenew(now):
		g.fail(now, "find out whether the share's address is free: "+err.Error())
	case err != nil:
	case stranger != "":
		g.noteStranger(now, Text(stranger))
	case now >= g.watch.goneAt:
		g.watch.stranger = ""
		g.watch.yielded = false
		g.watch.freeUntil = now + freeFor
	}
}

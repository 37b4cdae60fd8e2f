package heal

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the links, and the profiles that peers announce. Does: tracks each server's location and tags, and since
// when it has been away. Goes to: the Facts of a decision, and the candidates for placement.

// Profile describes a server to its peers.
type Profile struct {
	Place    map[string]string `json:"place,omitempty"`
	Tags     []string          `json:"tags,omitempty"`
	Door     bool              `json:"door,omitempty"` // it holds no volumes
	Draining bool              `json:"draining,omitempty"`
	// The remaining fields are not sent to peers. Each server reads them from its own copy of the cluster's directory.
	Cordoned    bool          `json:"-"`
	Maintenance time.Duration `json:"-"` // the remaining time of the server's maintenance
	RanOut      bool          `json:"-"` // its last maintenance ended by the clock, not by a command
}

// listed returns a server's profile as the cluster's directory records it.
func (h *Healer) listed(id record.ServerID) Profile {
	e := h.Servers.Entry(id)
	p := Profile{Place: e.Place, Tags: e.Tags, Door: e.Door, Draining: e.Draining, Cordoned: e.Cordon.Lasting}
	if end := e.Cordon.Until; !end.IsZero() {
		p.Maintenance = max(0, end.Sub(h.Wall()))
		p.RanOut = p.Maintenance == 0
	}
	return p
}

// Announcement returns the part of the profile that a server enters in the directory itself.
func (p Profile) Announcement() directory.Profile {
	return directory.Profile{Place: p.Place, Tags: p.Tags, Door: p.Door, Draining: p.Draining}
}

// unfit returns why the server accepts no volumes, or "".
func (p Profile) unfit() string {
	switch {
	case p.Door:
		return "only a door"
	case p.Draining:
		return "draining"
	case p.Cordoned:
		return placement.Cordoned
	case p.Maintenance > 0:
		return placement.InMaintenance
	}
	return ""
}

// acceptsVolumesLater reports whether the server accepts volumes, or will when its maintenance ends.
func (p Profile) acceptsVolumesLater() bool {
	p.Maintenance = 0
	return p.unfit() == ""
}

// stored is the Healer's durable state, the content of the file fleet in the data directory.
type stored struct {
	Draining bool                        `json:"draining,omitempty"`
	Profiles map[record.ServerID]Profile `json:"profiles,omitempty"` // only release 0.2.0 wrote this; New hands it to Servers.Remembered
	Commands map[record.ServerID]Command `json:"orders,omitempty"`   // the operator's heal commands; each lasts until its server returns
	Absences Absences                    `json:"absences,omitzero"`
}

// peer is the state of another server.
type peer struct {
	directory.Link
	since     time.Duration     // when the link last came up or went down, or when this server started
	lasted    time.Duration     // how long its previous link was up; 0: there was none
	returned  bool              // the current link came up after an absence of more than minGraceTimeouts
	announced uint64            // the link session over which it received this server's current announcement
	outage    string            // describes the mass outage that it is part of, or ""
	inOutage  time.Duration     // when it was last part of a lasting mass outage; 0: not during this absence
	diskTags  []string          // the tags of its disks, as it last announced them
	leaving   []record.VolumeID // the volumes whose copies must leave it; nil until it has announced them

	// The peer's progress in its resyncs, from its last answer to poll.
	resyncs Resyncs
	polled  bool
	worked  time.Duration // when Resyncs.Work last changed
}

func (p *peer) reachable() bool { return p.Session != 0 && !p.Plain }

// Profile returns the last known profile of a server, which may be this one.
func (h *Healer) Profile(id record.ServerID) Profile {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.profileLocked(id)
}

func (h *Healer) profileLocked(id record.ServerID) Profile {
	p := h.listed(id)
	if id == h.ID {
		p.Place = h.settings.Place
		p.Tags = h.settings.Tags
		p.Door = h.Door
		p.Draining = h.stored.Draining
	}
	return p
}

// Configure replaces the settings of a running Healer.
func (h *Healer) Configure(s Settings) {
	s.MovesPerServer = cmp.Or(s.MovesPerServer, DefaultMovesPerServer)
	s.MovesPerCluster = cmp.Or(s.MovesPerCluster, DefaultMovesPerCluster)
	h.mu.Lock()
	defer h.mu.Unlock()
	if !reflect.DeepEqual(h.settings, s) {
		h.settings = s
		h.movesMax.Store(int64(s.MovesPerServer))
		h.Jobs.Readmit() // MovesPerServer also limits snapshot transfers, so waiting ones may start now
		h.reannounceLocked()
	}
}

func (h *Healer) reannounceLocked() {
	h.revision++
	for _, p := range h.peers {
		p.announced = 0
	}
	h.changedLocked()
	h.Servers.Reconsider()
	h.announcer.Wake()
}

// changedLocked makes the next round look at all volumes again, and retry blocked moves.
func (h *Healer) changedLocked() {
	h.changed = true
	h.roundJob.Wake()
}

// ProfilesChanged must be called when a server's entry in the directory has changed.
func (h *Healer) ProfilesChanged() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.changedLocked()
}

// watchLinks updates h.peers from the current state of the links.
func (h *Healer) watchLinks() {
	h.mu.Lock()
	defer h.mu.Unlock()
	view := h.Servers.View()
	now := h.Monotonic()
	for _, s := range view {
		if s.Self {
			continue
		}
		id := s.ID
		l := directory.Link{Session: s.Session, Plain: s.Plain}
		p := h.peers[s.ID]
		if p == nil {
			p = &peer{since: now}
			h.peers[id] = p
		}
		if p.Link != l {
			next := peer{Link: l, since: now, lasted: p.lasted, diskTags: p.diskTags, leaving: p.leaving}
			if p.Session != 0 {
				next.lasted = max(now-p.since, 1)
				h.relapseLocked(id)
			}
			next.returned = l.Session != 0 && p.Session == 0 && now-max(p.since, h.started) > minGraceTimeouts*h.PeerTimeout
			*p = next
			h.changedLocked()
		}
		if s.Works() && id.Compare(h.ID) < 0 {
			h.slots.first = false
		}
		if l.Session != 0 && h.stored.Commands[id] != 0 {
			delete(h.stored.Commands, id)
			h.unsaved = true
		}
	}
	for id := range h.peers {
		if _, ok := view.Of(id); !ok { // the server was retired
			delete(h.peers, id)
			delete(h.avoid, id)
			delete(h.stored.Commands, id)
			h.unsaved = true
		}
	}
}

// saveState is the job that saves the Healer's state, including ongoing absences, to the file DATA/fleet.
func (h *Healer) saveState(context.Context) error {
	h.mu.Lock()
	var absences Absences
	now := h.Monotonic()
	if h.heals || h.justStarted(now) && !h.stored.Absences.sameAs(Absences{}) {
		absences = h.absencesLocked(now)
	}
	if !absences.sameAs(h.stored.Absences) || now >= h.saveAt && !absences.sameAs(Absences{}) {
		h.stored.Absences = absences
		h.unsaved = true
		h.saveAt = now + min((now-h.started)/8, saveEveryMax)
	}
	h.mu.Unlock()
	return h.save()
}

// dueAnnouncements returns the peers that have not received this server's profile and absences on their present link.
func (h *Healer) dueAnnouncements() (due []jobs.Due) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range slices.SortedFunc(maps.Keys(h.peers), record.ServerID.Compare) {
		if p := h.peers[id]; p.reachable() && p.announced != p.Session {
			due = append(due, jobs.Due{Key: id.String(), Detail: "to " + id.String(), Cause: [2]uint64{p.Session, h.revision},
				Step: func(ctx context.Context, _ *jobs.Job) error { return h.announce(ctx, id, p) }})
		}
	}
	return due
}

func (h *Healer) announce(ctx context.Context, id record.ServerID, p *peer) error {
	h.mu.Lock()
	session := p.Session
	revision := h.revision
	q := announcement{DiskTags: h.diskTags, Leaving: h.leaving}
	if h.heals {
		q.Absences = h.absencesLocked(h.Monotonic())
	}
	h.mu.Unlock()
	_, err := ask(ctx, h, announceRoute, id, q)
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil && revision == h.revision {
		p.announced = session
	}
	return err
}

// save writes DATA/fleet if it is out of date.
func (h *Healer) save() error {
	h.saving <- struct{}{}
	defer func() { <-h.saving }()
	h.mu.Lock()
	if !h.unsaved {
		h.mu.Unlock()
		return nil
	}
	s := stored{h.stored.Draining, nil, maps.Clone(h.stored.Commands), h.stored.Absences}
	h.unsaved = false
	h.mu.Unlock()
	err := datadir.KeepFleet(h.DataDir, h.Files, &s)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.unsaved = h.unsaved || err != nil
	return err
}

// setDraining starts or stops draining this server. If saving fails the change still takes effect, since a full
// or failing disk is a good reason to drain.
func (h *Healer) setDraining(on bool) {
	h.mu.Lock()
	was := h.stored.Draining
	h.stored.Draining = on
	h.unsaved = true
	h.reannounceLocked()
	h.mu.Unlock()
	_ = h.save() // on failure, the job that saves this file retries and logs the error
	switch {
	case on && !was:
		h.Emit(client.StateChange{Kind: client.EventDraining, Text: "the server is being drained"})
	case was && !on:
		h.Emit(client.StateChange{Kind: client.EventUndrained, Text: "the server accepts volumes again"})
	}
}

// reachable returns the servers that can answer calls, sorted by id. It omits doors (proxies), because they hold no
// volumes.
func (h *Healer) reachable() []record.ServerID {
	h.watchLinks()
	return h.Servers.View().Where(directory.Seen.Works)
}

// serversLocked returns all servers except doors, without their loads.
func (h *Healer) serversLocked() (list []placement.Server) {
	add := func(id record.ServerID, diskTags []string, trouble string) {
		if p := h.profileLocked(id); !p.Door {
			list = append(list, placement.Server{ID: id.String(), Place: p.Place, Tags: p.Tags, DiskTags: diskTags, Unfit: cmp.Or(p.unfit(), trouble), Avoid: h.avoid[id] != 0})
		}
	}
	add(h.ID, h.diskTags, "")
	for id, p := range h.peers {
		switch {
		case p.Session == 0:
			add(id, p.diskTags, "no link")
		case p.Plain:
			add(id, p.diskTags, "link without TLS")
		default:
			add(id, p.diskTags, "")
		}
	}
	slices.SortFunc(list, func(a, b placement.Server) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// PollLoads returns all servers except doors, with their current loads.
func (h *Healer) PollLoads(ctx context.Context) []placement.Server {
	return h.pollLoadsFor(ctx, record.VolumeID{})
}

// pollLoadsFor is PollLoads for choosing a new member of a volume: the space of that volume's former copies counts as
// free. See Storage.Load.
func (h *Healer) pollLoadsFor(ctx context.Context, volume record.VolumeID) []placement.Server {
	replies := askAll(ctx, h, loadRoute, h.reachable(), loadQuery{For: Reservation{Volume: volume}}).Answers()
	h.mu.Lock()
	defer h.mu.Unlock()
	var list []placement.Server
	for _, s := range h.serversLocked() {
		id := record.MustServerID(s.ID)
		r, ok := replies[id]
		if ok { // prefer the profile in the reply, because the directory may not have the latest yet
			known := h.listed(id)
			r.Profile.Cordoned = known.Cordoned
			r.Profile.Maintenance = known.Maintenance
			s.Place = r.Profile.Place
			s.Tags = r.Profile.Tags
			s.Load = r.Load
			s.Unfit = cmp.Or(r.Profile.unfit(), r.Unfit)
			s.Away = s.Unfit == placement.InMaintenance
		} else {
			s.Away = h.profileLocked(id).acceptsVolumesLater() && h.peers[id] != nil && !h.peers[id].Plain
			s.Unfit = cmp.Or(s.Unfit, "no answer on its link")
		}
		if !r.Profile.Door {
			list = append(list, s)
		}
	}
	return list
}

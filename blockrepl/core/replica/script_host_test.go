package replica

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// host runs the commands that affect one server's configuration, data directory, disks and process:
//
//	witness c, spare d        c holds no data; d is none of the volume's servers yet: for all
//	servers b a b             b's own configuration names these, in this order
//	size b N, timeout b 10s   its configuration: the volume's size, peer_timeout
//	linger a 25ms             Config.Linger, from now on
//	awaited a N [repeats]     something waits until its image has number N
//	content a [gone]          its image holds something that its journal knows nothing of
//	doubt a                   its high-water file, when it starts, says that its journal held more
//	shed a N                  after a checkpoint, the records for an absent server may take so many MiB
//	space a N                 so many MiB are free, of which 100 are kept in reserve
//	differ a                  verify finds that its image differs
//	lag a, apply a            its image stops taking records; it catches up
//	slow-copy a               extents copied to it take long: until the next commands
//	copied a [N|part]         all extents are there, of its last copying or its Nth; or some are
//	checkpoint a              its image, stopped, holds all of its journal
//	lose a N                  its journal, stopped, ends with number N
//	unnoted a b               they also lose their latest notes about the others' journals
//	spoil a N… [lent]         records of its journal cannot be read, and nobody has them, or another
//	                          server does; without numbers: all can be read again
//	replace a [journal]       its data directory, stopped, is replaced; or its journal is emptied
//	backup a, restore a       its data directory is copied, and, stopped, put back to the copy
//
// It reports whether it knows the command.
func (s *script) host(n *node, what string, args []string) bool {
	switch what {
	case "sleep", "wake":
		n.up = what == "wake"
	case "vanish":
		s.c.hide(n.id.String())
	case "differ":
		n.step(Compared{Differs: true})
	case "awaited":
		n.step(Awaited{Through: record.Seq(s.number(args[0])), Repeats: slices.Contains(args, "repeats")})
	case "lag":
		n.still = true
	case "apply":
		n.catchUp()
	case "space":
		const mib = 1 << 20
		free := s.number(args[0]) * mib
		n.step(Space{Free: max(1, free-100*mib), Disk: wire.Disk{Free: free, Need: 100*mib + SpaceReserve, Path: "/srv/" + n.id.String()}})
	case "shed":
		n.step(ImageSynced{Seq: n.r.applied})
		n.step(Shed{Full: n.id, AllowedBytes: s.number(args[0]) << 20})
	case "slow-copy":
		n.slowCopy = true
	case "copied":
		o := n.tasks[len(n.tasks)-1]
		ev := ResyncProgress{Task: o.ID, Offset: o.Size, Applied: s.c.node(o.To.String()).r.applied, Done: true}
		switch {
		case len(args) == 0:
		case args[0] == "part":
			ev.Offset, ev.Done = 4096, false
		default:
			ev.Task = n.tasks[s.number(args[0])-1].ID
		}
		n.step(ev)
	default:
		return s.configure(n, what, args) || s.damage(n, what, args)
	}
	return true
}

// configure edits the configuration of a server before it starts.
func (s *script) configure(n *node, what string, args []string) bool {
	switch what {
	case "spare":
		for _, m := range s.c.nodes {
			if m != n {
				m.cfg.Create.Members = slices.DeleteFunc(slices.Clone(m.cfg.Create.Members), func(o roster.Member) bool { return o.ID == n.id })
			}
		}
	case "witness":
		for _, m := range s.c.nodes {
			m.cfg.Create.Members = slices.Clone(m.cfg.Create.Members)
			for i := range m.cfg.Create.Members {
				if o := &m.cfg.Create.Members[i]; o.ID == n.id {
					o.Role = roster.Witness
				}
			}
		}
	case "servers":
		var list []record.ServerID
		for _, id := range args {
			list = append(list, s.node(id).id)
		}
		n.cfg.First = list[0]
		slices.SortFunc(list, record.ServerID.Compare)
		n.cfg.Create.Members = roster.Members(roster.Copy, list...)
	case "size":
		n.cfg.Create.Size = s.number(args[0])
	case "linger":
		d, err := time.ParseDuration(args[0])
		if err != nil {
			s.t.Fatal(err)
		}
		n.cfg.Linger, n.r.cfg.Linger = d, d
	case "timeout":
		d, err := time.ParseDuration(args[0])
		if err != nil {
			s.t.Fatal(err)
		}
		n.cfg.PeerTimeout = d
	case "content":
		n.unlike = "the image has content"
		if slices.Contains(args, "gone") {
			n.unlike = ""
		}
	default:
		return false
	}
	return true
}

// damage edits the data directory of a stopped server.
func (s *script) damage(n *node, what string, args []string) bool {
	switch what {
	case "doubt":
		n.forgot = "the marks say that it held more"
	case "checkpoint":
		n.hard.Checkpoint = n.base.Seq + record.Seq(len(n.log))
	case "lose":
		n.log = n.log[:record.Seq(s.number(args[0]))-n.base.Seq]
	case "unnoted":
		for _, id := range append(args, n.id.String()) {
			s.node(id).memory = nil
		}
	case "spoil":
		n.bad, n.lent = nil, slices.Contains(args, "lent")
		for _, seq := range args {
			if seq != "lent" {
				n.bad = append(n.bad, record.Seq(s.number(seq)))
			}
		}
	case "replace":
		self := n.cfg.Incarnation
		if n.replace(); slices.Contains(args, "journal") {
			n.cfg.Incarnation = self
		}
		delete(s.hards, n)
	case "backup":
		older := *n
		older.log = slices.Clone(n.log)
		s.backups[n] = &older
	case "restore":
		n.putBack(s.backups[n])
	default:
		return false
	}
	return true
}

// replace empties the data directory of a stopped server.
func (n *node) replace() {
	n.log, n.base, n.hard, n.clientMap, n.memory = nil, record.Pos{}, saved.Hard{}, writers.ClientMap{}, nil
	n.cfg.Incarnation[15]++
}

// putBack restores a stopped server's data directory from older.
func (n *node) putBack(older *node) {
	n.log, n.base, n.hard, n.clientMap, n.memory = older.log, older.base, older.hard, older.clientMap, older.memory
}

// startApart starts servers that have no link to those in apart.
func (c *cluster) startApart(start []string, apart ...string) {
	for _, id := range apart {
		n := c.node(id)
		defer func(up bool) { n.up = up }(n.up)
		n.up = false
	}
	c.start(start...)
}

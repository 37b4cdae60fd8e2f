package roster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A play is a small cluster whose servers take any step the rules allow, in random order. Messages may arrive
// late, twice or never. The package's guarantees are checked after each step. The play also models the
// caller's duties: journals and their comparison, the epoch record, and leases.

// bounds is a cluster, and how often the rarer things happen to it.
type bounds struct {
	name                                             string
	copies, witnesses, spares                        int
	epochs, writes, changes, crashes, losses, forces int
	members, leases                                  bool
}

var plays = []bounds{
	{name: "two copies and a witness", copies: 2, witnesses: 1, epochs: 4, writes: 3, changes: 4},
	{name: "three copies", copies: 3, epochs: 4, writes: 3, changes: 4, crashes: 1},
	{name: "members that change", copies: 3, spares: 1, epochs: 3, writes: 2, changes: 4, members: true, losses: 1},
	{name: "a witness, and members that change", copies: 2, witnesses: 1, spares: 1, epochs: 3, writes: 2, changes: 4, members: true, losses: 1},
	{name: "two copies, and a disk that is lost", copies: 2, epochs: 4, writes: 3, changes: 3, losses: 1, members: true},
	{name: "three copies, and a disk that is lost", copies: 3, epochs: 2, writes: 2, changes: 2, losses: 1},
	{name: "three copies, and two disks that are lost", copies: 3, epochs: 4, writes: 3, changes: 3, losses: 2, members: true},
	{name: "two copies, forced", copies: 2, epochs: 4, writes: 2, changes: 2, forces: 2},
	{name: "two copies and a witness, forced", copies: 2, witnesses: 1, epochs: 3, writes: 3, changes: 3, forces: 1},
	{name: "three copies, forced", copies: 3, epochs: 4, writes: 2, changes: 2, forces: 1},
	{name: "three copies, forced twice", copies: 3, epochs: 5, writes: 3, changes: 3, forces: 2},
	{name: "three copies, leases", copies: 3, epochs: 3, writes: 2, changes: 2, leases: true},
}

type server struct {
	Server
	role    Role
	lost    bool
	reg     Register
	journal []record.Epoch // a record is known by its number and the epoch that wrote it
}

// mastership is an epoch from its candidacy on.
type mastership struct {
	epoch    record.Epoch
	at       *server
	cand     *Candidacy
	promises []answer // promises under way to the candidate
	lead     *Leader  // nil before it begins
	over     bool
	rosters  []Roster // all that were proposed: each may arrive anywhere, any time
	log      []record.Epoch
	base     int // the number of the epoch's record
	acked    map[Server]int
	done     int // committed
	leases   map[Server]bool
}

type answer struct {
	by       Server
	accepted Roster
}

type play struct {
	bounds       // the remaining budget
	force   bool // the operator may force a server to lead
	dice    *rand.Rand
	servers []*server
	epochs  []*mastership          // ascending
	done    map[int][]record.Epoch // committed at each number
	served  record.Epoch           // the newest that served
	newest  *mastership            // whose roster was in force
	fault   string
	steps   []string
}

func newPlay(b bounds, dice *rand.Rand) *play {
	p := &play{bounds: b, force: b.forces > 0, dice: dice, done: map[int][]record.Epoch{}}
	first := Roster{Epoch: record.Epoch{Counter: 1, Server: record.MustServerID("a")}, Number: 1}
	for i := range b.copies + b.witnesses + b.spares {
		s := &server{Server: Server{record.MustServerID(string(rune('a' + i))), record.Incarnation{1}}, role: Copy}
		if i >= b.copies && i < b.copies+b.witnesses {
			s.role = Witness
		}
		p.servers = append(p.servers, s)
		if i < b.copies+b.witnesses {
			first.Members = append(first.Members, Member{s.Server, s.role, true})
		}
		if i < b.copies {
			first.InSync = append(first.InSync, s.Server)
		}
	}
	m := &mastership{epoch: first.Epoch, at: p.servers[0], rosters: []Roster{first}, acked: map[Server]int{}, leases: map[Server]bool{}}
	m.lead = Lead(m.at.Server, first)
	for _, s := range p.servers[:b.copies+b.witnesses] {
		s.reg = Register{Promised: first.Epoch, Accepted: first}
		m.lead.Accepted(s.Server, 1)
		m.leases[s.Server] = b.leases && s != m.at
	}
	p.epochs = []*mastership{m}
	return p
}

func (p *play) say(format string, args ...any) {
	p.steps = append(p.steps, fmt.Sprintf(format, args...))
}

func (p *play) String() string { return strings.Join(append(p.steps, "broken: "+p.fault), "\n") }

// run plays some steps and returns the broken guarantee, or "".
func (p *play) run(steps int) string {
	for range steps {
		s, m := p.servers[p.dice.IntN(len(p.servers))], p.epochs[p.dice.IntN(len(p.epochs))]
		switch n := p.dice.IntN(100); {
		case n < 8:
			p.stand(s)
		case n < 20:
			p.answer(s, m)
		case n < 30:
			p.begin(m)
		case n < 50:
			p.accept(s, m)
		case n < 74:
			p.take(s, m)
		case n < 80:
			p.write(m)
		case n < 92:
			p.change(m)
		case n < 94:
			p.injectFault(s, m)
		case n < 96:
			p.miss(s, m)
		default:
			p.lease(s, m)
		}
		p.checkInvariants(s, m)
		if p.judge(); p.fault != "" {
			return p.fault
		}
	}
	if !p.force {
		p.checkProgress()
	}
	return p.fault
}

// promise makes s promise an epoch; with that it leads no older one.
func (p *play) promise(s *server, e record.Epoch) bool {
	if !s.reg.Promise(e) {
		return false
	}
	p.endOlder(s)
	return true
}

// leased reports whether a master holds a lease of s.
func (p *play) leased(s *server) bool {
	return slices.ContainsFunc(p.epochs, func(m *mastership) bool { return m.leases[s.Server] })
}

// endOlder ends the masterships of s that predate its promise.
func (p *play) endOlder(s *server) {
	for _, m := range p.epochs {
		m.over = m.over || m.at == s && m.epoch.Less(s.reg.Promised)
	}
}

func (p *play) stand(s *server) {
	if s.lost || s.role != Copy || s.reg.Accepted.IsZero() || len(p.epochs) > p.bounds.epochs {
		return
	}
	e := record.Epoch{Counter: s.reg.Promised.Counter + 1, Server: s.ID}
	if !p.promise(s, e) {
		return
	}
	p.say("%v stands for %v", s.ID, e)
	p.add(&mastership{epoch: e, at: s, cand: Stand(e, s.Server, s.reg.Accepted)})
}

func (p *play) add(m *mastership) {
	m.acked, m.leases = map[Server]int{}, map[Server]bool{}
	p.epochs = append(p.epochs, m)
	slices.SortFunc(p.epochs, func(a, b *mastership) int { return a.epoch.Compare(b.epoch) })
}

// answer makes s promise, or delivers an earlier promise.
func (p *play) answer(s *server, m *mastership) {
	if m.cand == nil || m.lead != nil || m.over {
		return
	}
	if len(m.promises) > 0 && p.dice.IntN(2) == 0 {
		a := m.promises[p.dice.IntN(len(m.promises))]
		m.cand.Add(a.by, a.accepted)
		p.say("%v hears the promise of %v %x", m.epoch, a.by.ID, a.by.Incarnation[0])
		return
	}
	if !s.lost && p.promise(s, m.epoch) {
		m.promises = append(m.promises, answer{s.Server, s.reg.Accepted})
		p.say("%v promises %v", s.ID, m.epoch)
	}
}

// begin starts the epoch with the candidate's journal, or with that of another server in sync.
func (p *play) begin(m *mastership) {
	if m.cand == nil || m.lead != nil || m.over {
		return
	}
	first, err := m.cand.Begin(p.leased(m.at))
	if err != nil {
		return
	}
	from := m.at
	if s := p.servers[p.dice.IntN(len(p.servers))]; !s.lost && s.reg.Promised == m.epoch && slices.Contains(first.InSync, s.Server) {
		from = s
	}
	p.lead(m, first, from)
	p.say("%v begins with the journal of %v, in sync %v", m.epoch, from.ID, first.InSync)
}

func (p *play) lead(m *mastership, first Roster, from *server) {
	m.log = append(slices.Clone(from.journal), m.epoch)
	m.base = len(m.log)
	if m.at.reg.Accept(m.at.Server, &first, true) == nil {
		m.lead, m.rosters = Lead(m.at.Server, first), []Roster{first}
		m.lead.Accepted(m.at.Server, 1)
	}
}

// accept brings one of the epoch's rosters to s.
func (p *play) accept(s *server, m *mastership) {
	if s.lost || len(m.rosters) == 0 {
		return
	}
	r := m.rosters[p.dice.IntN(len(m.rosters))]
	own := s.reg.Accepted
	if s.reg.Accept(s.Server, &r, common(s.journal, m.log) == len(s.journal)) != nil {
		return
	}
	p.say("%v accepts %v.%d", s.ID, r.Epoch, r.Number)
	p.endOlder(s)
	m.lead.Accepted(s.Server, r.Number)
	if !own.IsZero() && !slices.Equal(own.Forks, r.Forks) {
		p.judgeFork(s, &own, m.log)
		p.judgeLeft(s, &own, m)
	}
}

// take delivers the next record to s, which cuts its tail if that conflicts.
func (p *play) take(s *server, m *mastership) {
	if s.lost || s.role != Copy || m.lead == nil || !s.reg.Takes(m.epoch) {
		return
	}
	same := common(s.journal, m.log)
	if same < len(s.journal) {
		s.journal = slices.Clone(s.journal[:same])
		p.say("%v cuts its journal to %d for %v", s.ID, same, m.epoch)
	} else if same < len(m.log) {
		s.journal = append(slices.Clone(s.journal), m.log[same])
		same++
		p.say("%v takes record %d of %v", s.ID, same, m.epoch)
	}
	m.acked[s.Server] = max(m.acked[s.Server], same)
}

func (p *play) write(m *mastership) {
	if m.over || !m.serves() || p.writes == 0 {
		return
	}
	p.writes--
	m.log = append(slices.Clone(m.log), m.epoch)
	p.say("%v numbers record %d", m.epoch, len(m.log))
}

// change proposes another in-sync set or other members.
func (p *play) change(m *mastership) {
	if m.lead == nil || m.over || p.changes == 0 {
		return
	}
	next := m.lead.Newest()
	next.Members, next.InSync = slices.Clone(next.Members), slices.Clone(next.InSync)
	toggle := func() {
		s := p.servers[p.dice.IntN(len(p.servers))]
		i := slices.IndexFunc(next.Members, func(o Member) bool { return o.Server == s.Server })
		switch {
		case i >= 0 && next.Members[i].Votes:
			next.Members[i].Votes = false
			next.InSync = minus(next.InSync, []Server{s.Server})
			if p.dice.IntN(2) == 0 {
				next.Members = slices.Delete(next.Members, i, i+1)
			}
			return
		case i >= 0:
			next.Members[i].Votes = true
		case s.lost:
			return
		default:
			next = next.With(Member{s.Server, s.role, true})
		}
		if s.role == Copy && p.dice.IntN(2) == 0 {
			next.InSync = append(next.InSync, s.Server)
		}
	}
	if p.members && p.dice.IntN(2) == 0 || p.force && p.dice.IntN(8) == 0 {
		toggle()
		if p.dice.IntN(4) == 0 {
			toggle()
		}
	} else {
		o := next.Members[p.dice.IntN(len(next.Members))]
		if slices.Contains(next.InSync, o.Server) {
			next.InSync = minus(next.InSync, []Server{o.Server})
		} else if o.Role == Copy {
			next.InSync = append(next.InSync, o.Server)
		}
	}
	next, err := m.lead.Propose(next, func(s Server) bool { return m.serves() && m.acked[s] >= m.done })
	if err != nil {
		return
	}
	p.changes--
	m.rosters = append(m.rosters, next)
	if m.at.reg.Accept(m.at.Server, &next, true) == nil {
		m.lead.Accepted(m.at.Server, next.Number)
	}
	p.say("%v proposes .%d: voters %v, in sync %v", m.epoch, next.Number, next.Voters(), next.InSync)
}

// injectFault causes a crash, a lost disk or a forced promotion.
func (p *play) injectFault(s *server, m *mastership) {
	switch {
	case p.crashes > 0 && !m.over:
		p.crashes--
		m.over = true // a start takes a new epoch
		p.say("the master of %v crashes", m.epoch)
	case p.losses > 0 && !s.lost:
		p.losses--
		s.lost = true
		for _, m := range p.epochs {
			m.over = m.over || m.at == s
		}
		again := &server{Server: s.Server, role: s.role}
		again.Incarnation[0]++
		p.servers = append(p.servers, again)
		p.say("%v loses its disk", s.ID)
	case p.forces > 0 && !s.lost && s.role == Copy && !s.reg.Accepted.IsZero():
		e := record.Epoch{Counter: s.reg.Promised.Counter + 1, Server: s.ID}
		own := s.reg.Accepted
		if !slices.Contains(own.InSync, s.Server) || p.leased(s) || !p.promise(s, e) {
			return // this would need --accept-loss
		}
		p.forces--
		p.say("the operator forces %v to lead alone, %v", s.ID, e)
		f := &mastership{epoch: e, at: s}
		p.add(f)
		p.lead(f, Force(e, s.Server, own, p.dice.Uint64()), s)
	}
}

// miss informs a master that an incarnation has ended.
func (p *play) miss(s *server, m *mastership) {
	switch {
	case !s.lost || m.over:
	case m.lead != nil:
		m.lead.Gone(s.Server)
		p.say("%v learns that %v %x is gone", m.epoch, s.ID, s.Incarnation[0])
	}
}

// lease grants or expires the lease of s to its master.
func (p *play) lease(s *server, m *mastership) {
	switch {
	case !p.leases || m.lead == nil:
	case m.leases[s.Server]:
		if p.dice.IntN(8) == 0 {
			delete(m.leases, s.Server)
		}
	case !m.over && s.reg.Promised == m.epoch && s.reg.Accepted.Epoch == m.epoch:
		m.leases[s.Server] = true
		p.say("%v gives %v a lease", s.ID, m.epoch)
	}
}

func (m *mastership) durable() int {
	return int(m.lead.Durable(func(s Server) record.Seq { return record.Seq(m.acked[s]) }))
}

func (m *mastership) serves() bool {
	if m.lead == nil {
		return false
	}
	_, ok := m.lead.InForce()
	return ok && m.durable() >= m.base
}

// reads reports whether the master answers reads by itself.
func (m *mastership) reads() bool {
	return !m.over && m.serves() && !slices.ContainsFunc(m.lead.WaitsFor(), func(s Server) bool { return s != m.at.Server && !m.leases[s] })
}

// common is how many records two journals begin with alike.
func common(a, b []record.Epoch) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

package replica

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// The scripts in testdata drive a cluster and record the outcome of each command. Every rule of mastership
// has one. A script consists of blocks of commands, "----", and the expected output:
//
//	cluster N [POLICY]        N servers a, b, …; first
//	healthy N [POLICY]        N servers in sync, and client db connected to a: c1. What they do
//	                          among themselves is not shown: only what clients and operators see
//	outcomes                  nor is it from here on
//	start a b [without c]     they start, with links to all that run, or not to c
//	kill a b                  their processes end, one after the other
//	ended a b                 b finds that nobody listens at a's address any more
//	restful a b               they rest after 4 s; before the start
//	silent a b, heard a b     b's link has carried nothing of a for half a second; it does again
//	queued a b 3s             so much time passes, while a's link tells b that its next record is queued
//	arriving a b 3s           likewise, while b's link brings bytes of a, but no heartbeat
//	narrow a, widen a         a's links admit no write; they admit all again
//	resting                   the servers that need no tick
//	sleep a, wake a           nothing runs there, its links stay
//	cut a b, link a b         the link between two servers
//	vanish a                  its links are gone: the others notice, and a only by its clock
//	freeze a, thaw a          its journal's fsyncs take long, and no longer
//	fsync a                   one of those ends
//	drag b 50ms               for a minute c1 writes now and then, and b's fsyncs take so long
//	drop TYPE to a, deliver   messages of a type are lost on their way to a; each may be "any"
//	choke c, unchoke c        records do not reach c, nor do later messages on the same link
//	pass 1s                   time passes
//	open a c1 NAME [TOKEN]    client NAME connects to a: connection c1
//	write c1 w1 [N], close c1 a write through it, of N KiB; the connection ends
//	read a r1                 a read waits for its turn
//	promote a [dry-run] [old-master-dead] [accept-loss]
//	forget a b [force] [undo] at a, forget b
//	member a d ROLE [dry-run] [yes]   at a, d becomes: copy, witness, async; or remove
//	resolve a [accept-loss], resize a N, stop a, init-start a, init a
//	hold a G [dry-run], release a G [snapshot]   Freeze and Thaw of group G
//	set a [POLICY] [keep N]   POLICY: suspend, continue, majority
//	forge a b ack EPOCH N [bad-sum] [other-incarnation]   as a, to b
//	forge a b beat EPOCH LAST COMMIT
//	trim c1 t1                likewise a trim
//	status                    the status of every server
//	journal a, roster a, peers a   its records; its in-sync set; its links
//	script_host_test.go has the commands that affect a host
//
// "quietly COMMAND" prints nothing, and heartbeats and greetings are never printed. go test
// ./blockrepl/core/replica -run TestScripts -rewrite updates the expected output; review the diff before
// committing it.
var rewrite = flag.Bool("rewrite", false, "write what happens into the scripts")

func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) < 11 {
		t.Fatalf("%d scripts, %v; want one for each of 11 rules", len(files), err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) { runScript(t, file) })
	}
}

// runScript plays the blocks of a file.
func runScript(t *testing.T, file string) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	s := &script{t: t}
	var out strings.Builder
	for _, block := range strings.SplitAfter(string(text), "\n\n") {
		commands, want, ok := strings.Cut(block, "----\n")
		if !ok {
			out.WriteString(block)
			continue
		}
		s.shown.Reset()
		for _, line := range strings.Split(strings.TrimSpace(commands), "\n") {
			if line != "" && !strings.HasPrefix(line, "#") {
				s.command(line)
			}
		}
		got := s.shown.String()
		fmt.Fprintf(&out, "%s----\n%s\n", commands, got)
		if got != strings.TrimRight(want, "\n")+"\n" && strings.TrimSpace(got+want) != "" && !*rewrite {
			t.Errorf("%s:\n%s---- got\n%s---- want\n%s", file, commands, got, want)
		}
	}
	if *rewrite {
		if err := os.WriteFile(file, []byte(strings.TrimRight(out.String(), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// script is a cluster and the names that a script gave.
type script struct {
	t     *testing.T
	c     *cluster
	shown strings.Builder
	quiet bool
	// outcomes hides internal effects.
	outcomes bool
	conns    map[string]scriptConn
	ops      map[*Op]string
	reads    map[uint64]string
	drops    []drop
	choke    map[record.ServerID]bool // true: something is stuck on its way there
	hards    map[*node]saved.Hard     // as last shown
	backups  map[*node]*node          // of data directories
	ids      uint64
}

type scriptConn struct {
	n  *node
	id uint64
}

// drop loses messages of a type on their way to a server.
type drop struct {
	what, to string // "any": each
}

// sumsAndIDs matches header sums and incarnations, whose values mean nothing to a reader.
var sumsAndIDs = regexp.MustCompile(`\b([0-9a-f]{32}|[0-9a-f]{16})\b`)

func (s *script) say(format string, args ...any) {
	if !s.quiet {
		s.shown.WriteString(sumsAndIDs.ReplaceAllString(fmt.Sprintf(format+"\n", args...), "#"))
	}
}

func (s *script) node(id string) *node { return s.c.node(id) }

// command carries out one line.
func (s *script) command(line string) {
	words := strings.Fields(line)
	if s.quiet = words[0] == "quietly"; s.quiet {
		words = words[1:]
	}
	args := words[1:]
	arg := func(i int) string {
		if i >= len(args) {
			s.t.Fatalf("%q lacks a word", line)
		}
		return args[i]
	}
	has := func(word string) bool { return slices.Contains(args, word) }
	switch words[0] {
	case "cluster":
		s.begin(int(s.number(arg(0))), cmp.Or(policy(args), roster.Suspend))
	case "healthy":
		s.begin(int(s.number(arg(0))), cmp.Or(policy(args), roster.Suspend))
		s.outcomes = true
		var ids []string
		for _, n := range s.c.nodes {
			ids = append(ids, n.id.String())
		}
		s.c.start(ids...)
		s.c.pass(time.Second)
		s.conns["c1"] = scriptConn{s.c.nodes[0], s.c.nodes[0].open("db", 0)}
	case "outcomes":
		s.outcomes = true
	case "start":
		var apart []string
		if i := slices.Index(args, "without"); i >= 0 {
			args, apart = args[:i], args[i+1:]
		}
		s.c.startApart(args, apart...)
	case "kill":
		for _, id := range args {
			s.c.kill(id)
		}
	case "cut":
		s.c.unlink(s.node(arg(0)), s.node(arg(1)))
	case "link":
		s.unstick(s.node(arg(0)), s.node(arg(1)))
		s.c.link(s.node(arg(0)), s.node(arg(1)))
	case "freeze":
		s.node(arg(0)).frozen = true
	case "thaw":
		s.node(arg(0)).frozen = false
		s.fsync(s.node(arg(0)))
	case "fsync":
		s.fsync(s.node(arg(0)))
	case "drag":
		d, err := time.ParseDuration(arg(1))
		if err != nil {
			s.t.Fatal(err)
		}
		s.drag(s.node(arg(0)), d)
	case "drop":
		s.drops = append(s.drops, drop{arg(0), arg(2)})
	case "choke":
		s.choke[s.node(arg(0)).id] = false
	case "unchoke":
		delete(s.choke, s.node(arg(0)).id)
	case "deliver":
		s.drops = nil
	case "pass":
		d, err := time.ParseDuration(arg(0))
		if err != nil {
			s.t.Fatal(err)
		}
		s.c.pass(d)
	case "open":
		token := int64(0)
		if len(args) > 3 {
			token = s.number(arg(3))
		}
		n := s.node(arg(0))
		s.conns[arg(1)] = scriptConn{n, connID + 1} // it may be closed at once
		n.open(arg(2), uint64(token))
	case "close":
		k := s.conns[arg(0)]
		k.n.step(Gone{Conn: k.id})
	case "write", "trim":
		k := s.conns[arg(0)]
		op := &Op{Conn: k.id, Rec: newWrite(0, arg(1))}
		switch {
		case words[0] == "trim":
			op.Rec = record.NewTrim(512<<10, 512) // where no script writes
		case len(args) > 2:
			noise := make([]byte, s.number(args[2])<<10)
			rand.NewChaCha8([32]byte{}).Read(noise)
			op.Rec = record.NewWrite(0, noise)
		}
		s.ops[op] = arg(1)
		k.n.step(Submit{[]*Op{op}})
	case "read":
		s.ids++
		s.reads[s.ids] = arg(1)
		s.node(arg(0)).step(Read{s.ids})
	case "ended":
		s.node(arg(1)).step(PeerExited{Peer: s.node(arg(0)).id})
	case "restful":
		for _, id := range args {
			s.node(id).cfg.QuiesceAfter = 4 * time.Second
		}
	case "silent", "heard":
		ev := Silent{Peer: s.node(arg(0)).id, Session: s.node(arg(1)).links[s.node(arg(0)).id]}
		if words[0] == "silent" {
			ev.For = time.Second / 2
		}
		s.node(arg(1)).step(ev)
	case "queued", "arriving":
		d, err := time.ParseDuration(arg(2))
		if err != nil {
			s.t.Fatal(err)
		}
		const period = 250 * time.Millisecond
		from, to := s.node(arg(0)), s.node(arg(1))
		for range d / period {
			if words[0] == "queued" {
				to.step(Queued{Peer: from.id, Session: to.links[from.id], Next: to.r.last.Seq + 1})
			} else {
				to.step(Arriving{Peer: from.id, Session: to.links[from.id], For: period})
			}
			s.c.pass(period)
		}
	case "narrow":
		s.node(arg(0)).r.cfg.Admit = func(int64, []record.ServerID) bool { return false }
	case "widen":
		s.node(arg(0)).r.cfg.Admit = nil
		s.node(arg(0)).step(Room{})
	case "resting":
		s.quiescent()
	case "forge":
		s.forge(s.node(arg(0)), s.node(arg(1)), args[2:])
	case "status":
		s.status()
	case "journal":
		s.journal(s.node(arg(0)))
	case "roster":
		st := &s.node(arg(0)).r.hard.State
		s.say("%v knows roster %s, %v", s.node(arg(0)).id, stateText(st), st.OnDegraded)
	case "peers":
		s.peers(s.node(arg(0)))
	default:
		if n := s.node(arg(0)); !s.host(n, words[0], args[1:]) {
			s.ask(n, words[0], args[1:], has)
		}
	}
	s.c.run()
}

func (s *script) number(word string) int64 {
	n, err := strconv.ParseInt(word, 10, 64)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

// ask issues an operator's command.
func (s *script) ask(n *node, what string, args []string, has func(string) bool) {
	s.ids++
	id := 1<<20 + s.ids
	switch what {
	case "promote":
		n.step(Promote{ID: id, DryRun: has("dry-run"), OldMasterDead: has("old-master-dead"), AcceptLoss: has("accept-loss")})
	case "forget":
		n.step(Forget{ID: id, Server: s.node(args[0]).id, Force: has("force"), Undo: has("undo")})
	case "member": // at n: SERVER copy|witness|async|remove
		roles := map[string]roster.Role{"copy": roster.Copy, "witness": roster.Witness, "async": roster.Async}
		n.step(SetMember{ID: id, Server: s.node(args[0]).id, Role: roles[args[1]], DryRun: has("dry-run"), OneCopy: has("yes")})
	case "resolve":
		n.step(Resolve{ID: id, AcceptLoss: has("accept-loss")})
	case "resize":
		n.step(Resize{ID: id, Size: s.number(args[0])})
	case "hold":
		n.step(Freeze{ID: id, Group: s.number(args[0]), DryRun: has("dry-run")})
	case "release":
		ev := Thaw{ID: id, Group: s.number(args[0])}
		if has("bookmark") {
			ev.Snapshot = &writers.Snapshot{Name: "monday"}
		}
		n.step(ev)
	case "set":
		ev := SetOptions{ID: id, OnDegraded: policy(args)}
		if i := slices.Index(args, "keep"); i >= 0 {
			ev.Keep = s.number(args[i+1])
		}
		n.step(ev)
	case "stop":
		n.step(Stop{ID: id, Handover: true})
	case "init-start":
		n.step(InitStart{ID: id})
	case "init":
		n.step(Init{ID: id})
	default:
		s.t.Fatalf("unknown command %q", what)
	}
}

// policy is the one that is named among the words, 0 when none is.
func policy(words []string) roster.OnDegraded {
	for p := roster.Suspend; p <= roster.Majority; p++ {
		if slices.Contains(words, p.String()) {
			return p
		}
	}
	return 0
}

func (s *script) begin(n int, policy roster.OnDegraded) {
	connID, s.outcomes, s.drops = 0, false, nil
	s.c = newCluster(s.t, n, policy)
	s.choke = map[record.ServerID]bool{}
	s.conns, s.ops, s.reads, s.hards = map[string]scriptConn{}, map[*Op]string{}, map[uint64]string{}, map[*node]saved.Hard{}
	s.backups = map[*node]*node{}
	s.c.show = s.show
	s.c.mangle = func(to record.ServerID, m wire.Message) []wire.Message {
		for _, d := range s.drops {
			if (d.to == to.String() || d.to == "any") && (d.what == typeName(m) || d.what == "any") {
				return nil
			}
		}
		if s.chokes(to, m) {
			return nil
		}
		return []wire.Message{m}
	}
}

// chokes reports whether m, from a master, does not arrive: a record is stuck before it.
func (s *script) chokes(to record.ServerID, m wire.Message) bool {
	stuck, on := s.choke[to]
	switch m := m.(type) {
	case *wire.Append:
		stuck = stuck || on && len(m.Records) > 0
		if on {
			s.choke[to] = stuck
		}
		return stuck
	case *wire.Heartbeat, *wire.StateUpdate, *wire.Join:
		return stuck
	}
	return false
}

// unstick is for a new link.
func (s *script) unstick(nodes ...*node) {
	for _, n := range nodes {
		if s.choke[n.id] {
			s.choke[n.id] = false
		}
	}
}

// fsync completes the pending stores.
func (s *script) fsync(n *node) {
	waiting := n.waiting
	n.waiting = nil
	for _, id := range waiting {
		n.step(Stored{id})
	}
}

// drag has c1 write each other second for more than a minute, while a journal is slow.
func (s *script) drag(n *node, wait time.Duration) {
	k := s.conns["c1"]
	for range 35 {
		n.frozen = true
		for range 5 {
			k.n.step(Submit{[]*Op{{Conn: k.id, Rec: newWrite(0, "dragged")}}})
		}
		s.c.run()
		s.c.pass(wait)
		n.frozen = false
		s.fsync(n)
		s.c.run()
		s.c.pass(2 * time.Second)
	}
}

// forge sends b an acknowledgement or a heartbeat in a's name.
func (s *script) forge(a, b *node, args []string) {
	e, err := record.ParseEpoch(args[1])
	if err != nil {
		s.t.Fatal(err)
	}
	q := record.Seq(s.number(args[2]))
	if args[0] == "beat" {
		b.step(Received{a.id, b.links[a.id], &wire.Heartbeat{Epoch: e, Last: q, Commit: record.Seq(s.number(args[3]))}})
		return
	}
	ack := &wire.Ack{Epoch: e, Incarnation: a.cfg.Incarnation, Durable: record.Pos{Seq: q}}
	ack.Durable.Sum, _ = b.r.sums.At(q)
	if slices.Contains(args, "bad-sum") {
		ack.Durable.Sum++
	}
	if slices.Contains(args, "other-incarnation") {
		ack.Incarnation[3]++
	}
	b.step(Received{a.id, b.links[a.id], ack})
}

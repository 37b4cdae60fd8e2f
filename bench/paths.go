package main

import (
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// The labels in the results of the benchmark part "paths". Most name the server to which the client connects.
const (
	atMaster, atSlave, followed, atDoor = "master", "slave", "master follows", "door"
	withoutTLS, floor                   = "master without TLS", "floor"

	handover = "until the master has followed"
)

var pathLoads = []load{writeLone, writeDeep, writeLarge, mixedLone, mixedDeep, readLone, readDeep, readLarge}

// paths measures a client at each kind of server to which it can connect: master, slave and door (proxy). It compares
// them with bench/floor, a minimal replicator.
func (b *bench) paths() {
	s := b.sharedSite(inMemory, sizeBytes())
	master := s.servers[0]
	slave := s.servers[1]
	ways := []way{s.through(atMaster, master, "vol0", master), s.through(atSlave, slave, "vol0", master), s.through(atDoor, s.door, "vol0", master)}
	var later undo
	defer later.run()

	// With follow=master, the master's role moves to the writer's server after half a minute. Start that wait now, and
	// meanwhile start and warm up the other servers.
	s.create("followed", sizeBytes())
	b.fill(slave.engine("followed"))
	s.command("volume", "set", "followed", "follow=master")
	var writer errgroup.Group
	var took float64
	writer.Go(func() error { return catch(func() { took = timed(func() { s.attractMaster("followed", slave) }) }) })
	defer writer.Wait()

	b.use(inMemory)
	plain := b.newSite(3, false)
	later.add(plain.servers.remove)
	plain.start()
	plain.create("vol0", sizeBytes())
	b.warm(plain.servers[0].engine("vol0"))
	direct := plain.through(withoutTLS, plain.servers[0], "vol0", plain.servers[0])
	ways = append(ways, b.startFloor(&later), way{withoutTLS, func(l load) figures {
		if !l.writes() {
			return nil // skip reads, because a read at the master never uses TLS
		}
		return direct.measure(l)
	}})

	b.attempt(handover, func() {
		check(writer.Wait())
		b.record(handover, figures{"s": took})
		ways = append(ways, s.through(followed, slave, "followed", slave))
	})
	b.compare(pathLoads, ways)
}

// attractMaster keeps writing to a volume through the server to, until that server has become the volume's master.
func (s *site) attractMaster(volume string, to *server) {
	c := to.open(volume + "?client=bench")
	defer c.Conn.Close()
	s.retry(to.proc, func() {
		c.write(0, blockOf(0, 0))
		time.Sleep(100 * time.Millisecond)
		s.wantMaster(volume, to)
	})
}

// startFloor starts a master and two slaves of bench/floor, the minimal replicator that serves as a baseline, and warms
// them up.
func (b *bench) startFloor(later *undo) way {
	program, socket, addrs := b.build("bench/floor", "floor", ""), subdir(b.tmp)+"/nbd", freeAddrs(2)
	start := func(args ...string) *process {
		dir := subdir(b.dir)
		later.add(func() { os.RemoveAll(dir) })
		p := b.spawn(floor, append([]string{program, "-dir", dir, "-size", fmt.Sprint(sizeBytes())}, args...)...)
		later.add(p.kill)
		return p
	}
	for _, addr := range addrs {
		start("-listen", addr)
	}
	b.retry(start("-nbd", socket, "-slaves", strings.Join(addrs, ",")), func() { must(os.Stat(socket)) })
	engine := nbdEngine(socketURI("", socket))
	b.warm(engine)
	return way{floor, func(l load) figures { return b.fio(engine, l.plain()) }}
}

func (r *result) pathTables() string {
	var places, floors [][]string
	for _, l := range pathLoads {
		row := []string{l.name, r.figure(l.name, atMaster, iops)}
		for _, way := range []string{atSlave, followed, atDoor, withoutTLS, floor} {
			row = append(row, r.ratio(l.name, way, atMaster, iops))
		}
		places = append(places, row)
	}
	for _, l := range []load{writeLone, readLone} {
		row := []string{l.name}
		for _, way := range []string{atMaster, atSlave, followed, atDoor, withoutTLS, floor} {
			row = append(row, pair(r.figure(l.name, way, p50), r.figure(l.name, way, p99)))
		}
		floors = append(floors, row)
	}
	text := table([]string{"requests a second, and multiples of that", atMaster, atSlave, followed, atDoor, withoutTLS, floor}, places) +
		table([]string{"µs: median; p99", atMaster, atSlave, followed, atDoor, withoutTLS, floor}, floors)
	if took := r.figure(handover, "", "s"); took != "" {
		text += "The master followed its writer after " + took + " s.\n\n"
	}
	return text
}

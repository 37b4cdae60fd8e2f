package main

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"time"
)

// The standard loads, each with its name and its options for fio.
var (
	writeLone  = load{"4 KiB write, depth 1", "--rw=randwrite --bs=4k --iodepth=1"}
	writeDeep  = load{"4 KiB write, depth 32", "--rw=randwrite --bs=4k --iodepth=32"}
	writeLarge = load{"1 MiB write, depth 4", "--rw=write --bs=1m --iodepth=4"}
	mixedLone  = load{"4 KiB, 70 % reads, depth 1", "--rw=randrw --rwmixread=70 --bs=4k --iodepth=1"}
	mixedDeep  = load{"4 KiB, 70 % reads, depth 32", "--rw=randrw --rwmixread=70 --bs=4k --iodepth=32"}
	readLone   = load{"4 KiB read, depth 1", "--rw=randread --bs=4k --iodepth=1"}
	readDeep   = load{"4 KiB read, depth 32", "--rw=randread --bs=4k --iodepth=32"}
	readLarge  = load{"1 MiB read, depth 4", "--rw=read --bs=1m --iodepth=4"}
)

type load struct{ name, options string }

// plain returns the load's fio options, extended so that the data does not compress and each run picks different
// blocks.
func (l load) plain() string { return l.options + " --buffer_compress_percentage=0 --randrepeat=0 " }

func (l load) writes() bool { return !strings.Contains(l.options, "read ") }

// site is a cluster as `blockrepl setup` configures it: TLS between the servers, clients on unix sockets, and
// volumes that a command creates.
type site struct {
	*bench
	servers cluster // the servers that hold copies; the first is the master
	door    *server // the proxy, which holds no copies; nil if there is none
}

// newSite returns a cluster under b.dir with one server for each copy, and a proxy if door is set. It does not start
// the servers.
func (b *bench) newSite(copies int, door bool) *site {
	servers := b.newCluster(copies + 1)
	s := &site{bench: b, servers: servers[:copies]}
	if door {
		s.door = servers[copies]
		s.door.keys = "door = true"
	}
	for _, server := range s.all() {
		server.nbd = "unix:" + subdir(b.tmp) + "/nbd"
	}
	return s
}

func (s *site) all() cluster {
	if s.door == nil {
		return s.servers
	}
	return append(cluster{s.door}, s.servers...)
}

func (s *site) start() {
	s.all().configure()
	s.all().start()
}

// sharedSite returns a running cluster of three servers and a door, with a warmed-up vol0, in a directory under parent.
// Later calls with the same arguments return the same cluster, because warming up takes long.
func (b *bench) sharedSite(parent string, size int64) *site {
	key := fmt.Sprint(parent, " ", size)
	if b.sites[key] == nil {
		b.use(parent)
		s := b.newSite(3, true)
		b.atEnd.add(s.all().remove)
		s.all().useTLS()
		s.start()
		s.create("vol0", size)
		b.warm(s.servers[0].engine("vol0"))
		b.sites[key] = s
	}
	return b.sites[key]
}

func (s *site) command(args ...string) {
	s.exec(append(append([]string{*binary}, args...), "--admin", s.servers[0].admin)...)
}

// create creates a volume on all servers but the door. It sets follow=off, so that the first server stays the master.
func (s *site) create(name string, size int64) {
	var ids []string
	for _, server := range s.servers {
		ids = append(ids, server.id)
	}
	s.retry(s.servers[0].proc, func() { s.command("volume", "create", name, fmt.Sprint(size), "--servers", strings.Join(ids, ",")) })
	s.command("volume", "set", name, "follow=off")
	for _, server := range s.servers {
		server.await("healthy", healthy)
	}
}

// wantMaster aborts unless the named volume is healthy and has the given master, because after a failover the figures
// would describe another setup than their label says.
func (s *site) wantMaster(name string, master *server) {
	status := must(master.api.Status(s.requestContext()))
	if v := status.Volume(name); v == nil || v.Master != master.id || !healthy(*v) {
		failf("%s is not healthy with the master %s", name, master.id)
	}
}

// engine returns the options with which fio connects to a volume at this server. All clients use one client id, so that
// a new client is not refused because the previous one still holds the volume.
func (s *server) engine(volume string) []string { return nbdEngine(s.export(volume)) }

func (s *server) export(volume string) string {
	return socketURI(volume+"%3Fclient=bench", strings.TrimPrefix(s.nbd, "unix:"))
}

// readOnly is export for a client that only reads. Without that option, a client that asks for block status counts as a
// VM that is about to write.
func (s *server) readOnly(volume string) string {
	return socketURI(volume+"%3Freadonly", strings.TrimPrefix(s.nbd, "unix:"))
}

func socketURI(export, path string) string { return "nbd+unix:///" + export + "?socket=" + path }

const untimed = "--time_based=0 --runtime=0 "

// fill writes a whole disk once, so that no read finds a hole and no write allocates.
func (b *bench) fill(engine []string) { b.fio(engine, writeLarge.plain()+untimed) }

// warm fills a disk, and then writes until the journals reuse their files and memory. It makes both large and small
// writes, because a journal stores them in different files.
func (b *bench) warm(engine []string) {
	b.fill(engine)
	amount := fmt.Sprintf("--io_size=%dm ", *warmMiB)
	b.fio(engine, writeLarge.plain()+untimed+amount)
	b.fio(engine, writeDeep.plain()+untimed+amount+"--bs=16k")
}

// way is one of the setups that a table compares, such as a bare disk or a client at a slave.
type way struct {
	name    string
	measure func(load) figures // returns nil to skip a load
}

// compare measures each load on each setup in ways, once per round. A different setup goes first in each round.
func (b *bench) compare(loads []load, ways []way) {
	for round := range *rounds {
		for _, l := range loads {
			for i := range ways {
				w := ways[(i+round)%len(ways)]
				b.attempt(l.name+" on "+w.name, func() { b.add(l.name, w.name, w.measure(l)) })
			}
		}
	}
}

// through returns the setup in which fio reaches volume through server. A measurement fails if the volume's master is
// no longer master.
func (s *site) through(name string, server *server, volume string, master *server) way {
	return way{name, func(l load) figures {
		defer s.startProfiles(strings.ReplaceAll(s.part+" "+l.name+" "+name, " ", "-"), s.all())()
		f := s.fio(server.engine(volume), l.plain())
		s.servers.settle()
		s.wantMaster(volume, master)
		return f
	}}
}

// lasting returns the fio option that makes a load run for times the flag -seconds.
func lasting(times float64) string {
	return fmt.Sprint("--runtime=", time.Duration(times**seconds*float64(time.Second)).Milliseconds(), "ms ")
}

// inMemory and onDisk are the directories under which the benchmark clusters keep their data.
const inMemory = "/dev/shm"

func onDisk() string { return cmp.Or(os.Getenv("BENCH_DIR"), "/var/tmp") }

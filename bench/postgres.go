package main

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
)

const (
	plainServer = "nbdkit"
	tps         = "transactions a second"
)

var postgresLoads = []load{{"1 client", "1"}, {"8 clients", "8"}}

// postgres runs pgbench on the bare disk, on a volume, and on a plain NBD server. The last two need FUSE and a loop
// device, so the plain server shows how much of the loss is due to those. It needs root.
func (b *bench) postgres() {
	s := b.diskSite()
	b.use(onDisk())
	var later undo
	defer later.run()

	s.create("db", databaseBytes())
	control := &peer{dir: subdir(b.dir)}
	later.add(control.remove)
	var ways []way
	for _, on := range []struct{ name, uri string }{
		{bareDisk, ""}, {plainServer, "nbd://" + b.serve(control, plainServer, nbdkit, databaseBytes())}, {onVolume, s.servers[0].export("db")},
	} {
		db := b.startPostgres(b.databaseDir(on.uri, &later), &later)
		db.initialize()
		ways = append(ways, way{on.name, func(l load) figures {
			b.exec("sync", "-f", b.dir)
			return parsePgbench(db("pgbench", "--no-vacuum", "--client="+l.options, fmt.Sprint("--time=", math.Ceil(2**seconds))))
		}})
	}
	b.compare(postgresLoads, ways)
	s.wantMaster("db", s.servers[0])
}

// databaseBytes returns a size of volume that is large enough for the database's write-ahead log too.
func databaseBytes() int64 { return max(512<<20, 8*sizeBytes()) }

// databaseDir returns a new directory. Unless uri is "", it holds a new ext4 on that NBD export.
func (b *bench) databaseDir(uri string, later *undo) string {
	check(os.Chmod(b.dir, 0o755)) // for the user postgres
	dir := subdir(b.dir)
	if uri != "" {
		loop := b.attachLoop(later, b.fuse(later, uri))
		b.exec("mkfs.ext4", "-q", "-F", "-E", "nodiscard,lazy_itable_init=0", loop)
		b.exec("mount", "-o", "noatime", loop, dir)
		later.add(func() { cleanup("umount", dir) })
	}
	return dir
}

// database runs a client program of PostgreSQL against one server, and returns its output.
type database func(program string, args ...string) string

// startPostgres starts a server with the default settings in dir. It listens only on a socket.
func (b *bench) startPostgres(dir string, later *undo) database {
	found := must(filepath.Glob("/usr/lib/postgresql/*/bin/pgbench"))
	if len(found) == 0 || os.Geteuid() != 0 {
		failf("this part needs root and PostgreSQL: apt-get install postgresql")
	}
	programs := filepath.Dir(found[len(found)-1])
	sockets := subdir("")
	later.add(func() { os.RemoveAll(sockets) })
	b.exec("chown", "postgres:", dir, sockets)
	as := func(program string, args ...string) []string {
		return append([]string{"setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "env", "--ignore-environment", "--chdir=/",
			"PGHOST=" + sockets, "PGDATA=" + dir + "/data", programs + "/" + program}, args...)
	}
	b.exec(as("initdb", "--no-sync", "--auth=peer")...)
	server := b.spawn("postgres", as("postgres", "-k", sockets, "-c", "listen_addresses=")...)
	later.add(func() {
		_ = server.Signal(syscall.SIGQUIT) // unlike a kill, this ends the children too, which would block the unmount
		<-server.done
	})
	b.retry(server, func() { b.exec(as("pg_isready")...) })
	return func(program string, args ...string) string { return b.exec(as(program, args...)...) }
}

// initialize creates pgbench's tables, and waits until they are on the disk.
func (db database) initialize() {
	db("pgbench", "--initialize", "--quiet", fmt.Sprint("--scale=", max(1, *sizeMiB/32)))
	db("psql", "--command=checkpoint")
}

var pgbenchRate = regexp.MustCompile(`(?m)^tps = ([0-9.]+) `)

func parsePgbench(text string) figures {
	m := pgbenchRate.FindStringSubmatch(text)
	if m == nil {
		failf("pgbench printed no rate: %s", lastLines(text))
	}
	return figures{tps: must(strconv.ParseFloat(m[1], 64))}
}

func (r *result) postgresTable() string {
	var rows [][]string
	for _, l := range postgresLoads {
		rows = append(rows, []string{l.name, r.figure(l.name, bareDisk, tps), r.ratio(l.name, plainServer, bareDisk, tps), r.ratio(l.name, onVolume, bareDisk, tps)})
	}
	return table([]string{tps + ", and multiples of that", bareDisk, "nbdkit, 1 copy", "volume, 3 copies"}, rows)
}

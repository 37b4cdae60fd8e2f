package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The units in the results of the benchmark part "links".
const (
	mibps, ofLink         = "MiB/s", "× the link's rate"
	linkPerByte, linkBusy = "link bytes a data byte", "share of the link used"
)

// linkSite is a cluster whose servers each have a host with a shaped link: a, b and c for the copies, a spare, and a door.
type linkSite struct {
	*recoverySite
	hosts      []*host
	outside    *host  // the door's host, which also runs the remote client and the archive's store
	old, fresh string // two files of -size with different real data
	later      undo
}

// links measures each interface and each bulk transfer while the network is the limit. It needs root.
func (b *bench) links() {
	b.use(inMemory)
	defer os.RemoveAll(b.dir)
	s := b.newSite(4, true)
	servers := append(slices.Clone(s.servers), s.door)
	l := &linkSite{recoverySite: &recoverySite{s, s.servers[3]}, old: b.dir + "/usr0", fresh: b.dir + "/usr1"}
	defer l.later.run()
	b.exec("sh", "-c", `tar -c --sort=name /usr | head -c $(($0 * 2)) | split -b $0 -d -a 1 - "$1"`, fmt.Sprint(sizeBytes()), b.dir+"/usr")
	if stat(l.fresh).Size != sizeBytes() {
		failf("/usr holds less than twice -size")
	}

	l.hosts = b.newNetwork(len(servers), &l.later)
	l.outside = l.hosts[len(servers)-1]
	for i, server := range servers {
		server.wrapper = l.hosts[i].command("env", "AWS_ACCESS_KEY_ID=bench", "AWS_SECRET_ACCESS_KEY=bench")
		server.peer = l.hosts[i].ip + ":10810"
		server.admin = "unix:" + subdir(b.tmp) + "/admin"
		server.api = client.New(client.Addr(server.admin))
	}
	master := servers[0]
	master.remoteNBD = l.hosts[0].ip + ":10809"
	master.keys += "\ninsecure = true" // for that address, which only these hosts reach
	l.later.add(servers.remove)
	servers.useTLS()
	s.start()
	s.servers = s.servers[:3]

	s.create("small", sizeBytes()/4)
	s.command("volume", "set", "small", "backup=no")
	b.attempt("requests", l.requests)
	b.attempt("transfers", l.transfers)
	b.attempt("programs", l.programs)
}

// row records what load costs the busiest link. load returns its seconds and its bytes of data.
func (l *linkSite) row(name string, load func() figures) {
	before := carried(l.hosts)
	f := load()
	var most float64
	for i, after := range carried(l.hosts) {
		most = max(most, float64(after-before[i]))
	}
	l.wantMaster("small", l.servers[0])
	allowed := float64(*linkMbit) * 1e6 / 8 * f["s"]
	l.add(name, fmt.Sprint(*linkMbit, " Mbit/s"), figures{mibps: f[clientBytes] / (1 << 20) / f["s"], ofLink: f[clientBytes] / allowed,
		linkPerByte: most / f[clientBytes], linkBusy: most / allowed})
}

// moves records a row for step, which moves a known number of bytes.
func (l *linkSite) moves(name string, bytes int64, step func()) {
	l.row(name, func() figures { return figures{"s": timed(step), clientBytes: float64(bytes)} })
}

// plainCopy copies every byte, zeroes too, through one connection.
func (b *bench) plainCopy(from, to string, requestKiB, depth int) {
	b.exec("nbdcopy", "--connections=1", "--no-extents", "--sparse=0", "--flush",
		fmt.Sprint("--request-size=", requestKiB<<10), fmt.Sprint("--requests=", depth), from, to)
}

// requests measures clients that write or read the whole volume "small".
func (l *linkSite) requests() {
	size := sizeBytes() / 4
	data := l.dir + "/small"
	l.exec("cp", l.old, data)
	check(os.Truncate(data, size))
	remote := l.build("bench/remote", "remote", "")
	master := l.servers[0]
	for range *rounds {
		for _, r := range []struct {
			name       string
			kiB, depth int
		}{{"4 KiB", 4, 32}, {"64 KiB", 64, 8}, {"1 MiB", 1024, 4}} {
			for i, server := range []*server{master, l.servers[1], l.door} {
				name := fmt.Sprintf("NBD at a %s: %s write, depth %d", []string{atMaster, atSlave, atDoor}[i], r.name, r.depth)
				l.moves(name, size, func() { l.plainCopy(data, server.export("small"), r.kiB, r.depth) })
			}
			name := fmt.Sprintf("NBD at a door: %s read, depth %d", r.name, r.depth)
			l.moves(name, size, func() { l.plainCopy(l.door.readOnly("small"), "null:", r.kiB, r.depth) })
		}
		l.moves("NBD at a master: 1 MiB write, depth 16", size, func() { l.plainCopy(data, master.export("small"), 1024, 16) })
		for _, verb := range []string{"write", "read"} {
			l.moves("Go package on another host: 1 MiB "+verb+", depth 4", size, func() {
				l.exec(l.outside.command(remote, verb, master.remoteNBD, "small", data)...)
			})
		}
	}
}

// transfers measures the commands that move a whole volume.
func (l *linkSite) transfers() {
	size := sizeBytes()
	master, away := l.servers[0], l.servers[2:]
	l.moves("import", size, func() { l.importImage(l.old, "vol0", "--format", "raw", "--backup", "no") })
	addCopy := l.acts()[0]
	l.moves("new copy", size, addCopy.do)
	addCopy.undo()
	l.attempt("archive", l.archive)

	l.command("snapshot", "create", "vol0@old")
	l.moves("clone to another server", size, func() { l.command("volume", "clone", "vol0@old", "clone", "--servers", l.spare.id) })

	away.kill()
	l.plainCopy(l.fresh, master.export("vol0"), 1024, 4)
	last := l.status("vol0").Last
	l.moves("catch-up, with the server's start", size, func() {
		away.start()
		away[0].await("caught up", func(v client.VolumeStatus) bool { return v.Name != "vol0" || v.Applied >= last })
	})
	master.await("healthy", healthy)

	l.moves("new copy with a snapshot transfer", 2*size, func() {
		addCopy.do()
		master.await("healthy", healthy)
		l.spare.await("healthy", healthy)
	})
}

func (l *linkSite) importImage(file, volume string, flags ...string) {
	l.command(append([]string{"volume", "import", file, volume, "--servers", "a,b,c"}, flags...)...)
}

// archive measures the first backup of vol0 to an S3 server, and its restore.
func (l *linkSite) archive() {
	buckets := subdir(l.tmp)
	defer os.RemoveAll(buckets)
	check(os.Mkdir(buckets+"/backups", 0o755))
	addr := l.outside.ip + ":9000"
	store := l.spawn("s3", l.outside.command("versitygw", "--access", "bench", "--secret", "bench", "--port", addr, "--quiet", "posix", buckets)...)
	defer store.kill()
	l.retry(store, func() { l.command("backup", "archive", "set", "s3://backups/bench?endpoint=http://"+addr, "--yes") })
	l.moves("first backup to S3", sizeBytes(), func() {
		l.command("volume", "set", "vol0", "backup=yes")
		l.command("backup", "wait", "vol0", "--timeout", "30m")
	})
	l.moves("restore of three copies from S3", sizeBytes(), func() {
		l.command("backup", "restore", "back", "--source", "vol0", "--servers", "a,b,c", "--backup", "no")
	})
	l.command("backup", "archive", "clear", "--yes")
}

// programs measures what real programs write.
func (l *linkSite) programs() {
	image, name := *imageFile, filepath.Base(*imageFile)
	if image == "" {
		image, name = l.dir+"/image", "an ext4 image with files of /usr"
		// tar fails at the last file, which is cut short.
		l.exec("sh", "-c", `tar -xf "$0" -C "$1"; mkfs.ext4 -q -d "$1" "$2" "$3"`, l.old, subdir(l.dir), image, fmt.Sprint(4**sizeMiB, "M"))
	}
	l.moves("import of "+name, stat(image).Blocks*512, func() { l.importImage(image, "image") })

	l.create("files", databaseBytes())
	uri := l.servers[0].export("files")
	l.row("unpacking Go's sources on ext4", func() figures { return l.tree(&peer{uri: uri}) })

	l.create("db", databaseBytes())
	dir := l.databaseDir(l.servers[0].export("db"), &l.later)
	db := l.startPostgres(dir, &l.later)
	l.exec("sync", "-f", dir)
	l.row("`pgbench -i` on ext4", func() figures {
		before := written(stat(dir).Dev)
		took := timed(db.initialize)
		return figures{"s": took, clientBytes: written(stat(dir).Dev) - before}
	})
}

func (r *result) linkTable() string {
	units := []string{mibps, ofLink, linkPerByte, linkBusy}
	var rows [][]string
	for _, s := range r.Samples {
		if !slices.ContainsFunc(rows, func(row []string) bool { return row[0] == s.Job }) {
			row := []string{s.Job}
			for _, unit := range units {
				row = append(row, r.figure(s.Job, s.Peer, unit))
			}
			rows = append(rows, row)
		}
	}
	return table(append([]string{"on links of " + r.Samples[0].Peer}, units...), rows)
}

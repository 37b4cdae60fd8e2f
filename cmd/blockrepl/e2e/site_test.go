package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestPostgresGoesToTheStandbyAndBack runs two clusters, an S3 server, and PostgreSQL on ext4. The database is moved to
// the standby and back in planned switches, which must keep every committed row. Then its site is killed while it
// writes, and the standby must have all rows up to some moment. Last, both sites are lost, and a third is restored.
func TestPostgresGoesToTheStandbyAndBack(t *testing.T) {
	if os.Getenv("BLOCKREPL_CAMPAIGN") != "1" {
		t.Skip("it takes minutes; BLOCKREPL_CAMPAIGN=1 runs it")
	}
	leftOut(t, "BLOCKREPL_NO_FUSE", os.Getuid() == 0 && exists("/dev/fuse", "/dev/loop-control"), "root, /dev/fuse and /dev/loop-control")
	need(t, "nbdfuse", "losetup", "mount", "fusermount3", "mkfs.ext4", "e2fsck")
	store := startS3(t)
	site := func(name string) *cluster {
		return startCluster(t, setup{name: name, size: "1MiB", defaults: true, tables: func(*server) string { return store.table() }})
	}
	must := func(c *cluster, args ...string) {
		t.Helper()
		began := time.Now()
		out := c.servers[0].command(args...)
		t.Logf("%s: %s, %v:\n%s%s", c.setup.name, strings.Join(args[:3], " "), time.Since(began).Round(time.Millisecond), out.stdout, out.stderr)
		if out.code != 0 {
			t.Fatalf("exit status %d", out.code)
		}
	}
	follow := func(c *cluster) { must(c, "backup", "follow", store.url, "db", "--key", store.key) }
	east, west := site("east"), site("west")
	must(east, "volume", "create", "db", "512MiB", "--label", "shop/orders")
	must(east, "backup", "wait", "db", "--timeout", "3m")
	follow(west)

	db := openDatabase(t, east, true)
	for _, way := range [][2]*cluster{{east, west}, {west, east}} {
		from, to := way[0], way[1]
		db.insertFor(5 * time.Second)
		rows := db.committed
		db.stop()
		must(from, "backup", "wait", "db", "--timeout", "3m")
		awaitStandby(to)
		must(to, "backup", "activate", "--all")
		db = openDatabase(t, to, false)
		if db.committed != rows {
			t.Fatalf("%s has %d rows, and %s had committed %d", to.setup.name, db.committed, from.setup.name, rows)
		}
		must(to, "backup", "wait", "db", "--timeout", "3m")
		follow(from)
	}

	db.insertFor(5 * time.Second)
	must(east, "backup", "wait", "db", "--timeout", "3m")
	awaitStandby(west)
	archived := db.committed
	db.insertFor(5 * time.Second)
	rows := db.committed
	east.end()
	db.abandon()
	must(west, "backup", "activate", "--all")
	db = openDatabase(t, west, false)
	t.Logf("the loss of the site has cost %d of %d rows", rows-db.committed, rows)
	if db.committed < archived || db.committed > rows {
		t.Fatalf("%d rows are left, want %d to %d", db.committed, archived, rows)
	}

	db.insertFor(2 * time.Second)
	rows = db.committed
	db.stop()
	must(west, "backup", "wait", "db", "--timeout", "3m")
	west.end()
	north := startCluster(t, setup{name: "north", size: "1MiB", defaults: true})
	must(north, "backup", "restore", "--all", "db", "--archive", store.url, "--key", store.key)
	if db = openDatabase(t, north, false); db.committed != rows {
		t.Fatalf("%d rows are restored, want %d", db.committed, rows)
	}
	db.stop()
}

// awaitStandby waits until the cluster has a standby of db with a whole state.
func awaitStandby(c *cluster) {
	c.t.Helper()
	c.await(3*time.Minute, "the standby can be activated", func() (bool, string) {
		out := c.servers[0].command("backup", "activate", "db", "--dry-run", "--ignore-archive")
		return out.code == 0, out.String()
	})
}

// database is PostgreSQL on the volume db. Its table has the rows 1 to committed.
type database struct {
	t         *testing.T
	disk      *device
	programs  string
	sockets   string
	owner     *syscall.Credential
	server    *exec.Cmd
	committed int
}

// openDatabase mounts the volume and starts PostgreSQL, which must find its table whole. create makes both first.
func openDatabase(t *testing.T, c *cluster, create bool) *database {
	t.Helper()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	account, err := user.Lookup("postgres")
	if len(found) == 0 || err != nil {
		lacks(t, "PostgreSQL: apt-get install postgresql")
	}
	uid, _ := strconv.Atoi(account.Uid)
	gid, _ := strconv.Atoi(account.Gid)
	disk := attachFuse(t, "nbd://"+c.servers[0].nbd+"/db%3Fclient=postgres")
	d := &database{t: t, disk: disk, programs: filepath.Dir(found[len(found)-1]), sockets: filepath.Dir(disk.dir), owner: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
	if create {
		tool(t, "mkfs.ext4", "-q", "-F", disk.loop)
	}
	disk.mount("noatime")
	tool(t, "chown", "postgres:", disk.dir, d.sockets)
	if create {
		d.run("initdb", "--auth=peer", "--data-checksums", "--wal-segsize=4")
	}
	d.server = d.command("postgres", "-k", d.sockets, "-c", "listen_addresses=", "-c", "max_wal_size=64MB")
	if err := d.server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.abandon)
	c.await(2*time.Minute, "PostgreSQL accepts clients", func() (bool, string) {
		out, err := d.command("pg_isready").CombinedOutput()
		return err == nil, string(out)
	})
	if create {
		d.sql("create table orders (id int primary key, note text)")
	}
	var last, right int
	if _, err := fmt.Sscanf(d.sql("select count(*), coalesce(max(id), 0), count(*) filter (where note = repeat(md5(id::text), 30)) from orders"), "%d|%d|%d", &d.committed, &last, &right); err != nil {
		t.Fatal(err)
	}
	if last != d.committed || right != d.committed {
		t.Fatalf("the table has %d rows up to id %d, and %d are right", d.committed, last, right)
	}
	d.run("pg_amcheck", "--install-missing", "--heapallindexed", "postgres")
	return d
}

func (d *database) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(d.programs, program), args...)
	cmd.Dir, cmd.Env = "/", []string{"PGHOST=" + d.sockets, "PGDATA=" + d.disk.dir + "/data"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: d.owner, Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (d *database) run(program string, args ...string) string {
	d.t.Helper()
	out, err := d.command(program, args...).CombinedOutput()
	if err != nil {
		d.t.Fatalf("%s %q: %v: %s", program, args, err, out)
	}
	return string(out)
}

func (d *database) sql(text string) string {
	d.t.Helper()
	return d.run("psql", "--no-align", "--tuples-only", "--command", text)
}

// insertFor adds rows for that long, each in a transaction of its own.
func (d *database) insertFor(length time.Duration) {
	d.t.Helper()
	const batch = 50
	for end := time.Now().Add(length); time.Now().Before(end); d.committed += batch {
		d.sql(fmt.Sprintf("do $$ begin for i in %d..%d loop insert into orders values (i, repeat(md5(i::text), 30)); commit; end loop; end $$", d.committed+1, d.committed+batch))
	}
}

// stop ends PostgreSQL without a checkpoint, so that the next start needs its log, and checks the file system.
func (d *database) stop() {
	d.t.Helper()
	d.quit()
	d.disk.unmount()
	tool(d.t, "e2fsck", "-fn", d.disk.loop)
	d.disk.detach()
}

// abandon gives up a database whose servers may be gone.
func (d *database) abandon() {
	d.quit()
	d.disk.detach()
}

func (d *database) quit() {
	if d.server.ProcessState == nil {
		_ = d.server.Process.Signal(syscall.SIGQUIT) // it ends its children first, which would keep the file system busy
		_ = d.server.Wait()
	}
}

package e2e

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestSitesAreUpgradedOneAfterTheOther follows docs/servers/upgrade.md with two clusters of the previous release, of which one
// is the standby site of the other. A client writes and checks its reads during each restart. Between the two upgrades
// and after them, the standby site must have every volume and snapshot. Last, the sites switch, and switch back.
func TestSitesAreUpgradedOneAfterTheOther(t *testing.T) {
	if os.Getenv("BLOCKREPL_CAMPAIGN") != "1" {
		t.Skip("it takes minutes; BLOCKREPL_CAMPAIGN=1 runs it")
	}
	need(t, "nbdcopy")
	previous := releasedProgram(t, previousCommit)

	t.Run("the standby site first", func(t *testing.T) {
		t.Parallel()
		p := startSitePair(t, previous)
		p.upgrade(p.standby)
		p.addData("between")
		p.awaitStandbys()
		p.upgrade(p.first)
		p.finish()
	})
	t.Run("the first site first", func(t *testing.T) {
		t.Parallel()
		p := startSitePair(t, previous)
		p.upgrade(p.first)
		p.addData("between")
		p.awaitStandbys()
		p.upgrade(p.standby)
		p.finish()
	})
}

// awaitSlowly waits for something that passes through the archive. It asks only twice a second, because each question
// starts a process, and the answer may take a minute.
func (c *cluster) awaitSlowly(what string, ok func() (bool, string)) {
	c.t.Helper()
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	c.await(4*time.Minute, what, func() (bool, string) {
		<-tick.C
		return ok()
	})
}

// sitePair is a cluster, its archive, its standby site, and a client of vol0 at the first site.
type sitePair struct {
	t              *testing.T
	rng            *rand.Rand
	store          *s3
	first, standby *cluster
	history        *history
	load           *load
	// exports has the content of each snapshot, and of each volume but vol0, by its export name.
	exports map[string][]byte
}

// startSitePair starts both sites with that program, and returns when the standby site has a volume and a snapshot.
func startSitePair(t *testing.T, program string) *sitePair {
	t.Helper()
	p := &sitePair{t: t, rng: newRand(t), store: startS3(t), exports: map[string][]byte{}}
	site := func(name string) *cluster {
		archive := func(*server) string { return p.store.table() + "every = \"1s\"\nbases = \"1m\"\n" }
		return startCluster(t, setup{name: name, program: program, size: "8MiB", onDegraded: "majority", defaults: true, tables: archive})
	}
	p.first = site("east")
	p.standby = site("west")
	p.history = newHistory(p.rng, killBlocks)
	p.startClient(p.first)
	p.addData("before")
	p.must(p.standby, "backup", "follow", p.store.url, "--key", p.store.key)
	p.awaitStandbys()
	return p
}

// startClient starts the client of vol0, slowly enough to leave the processors to six servers.
func (p *sitePair) startClient(c *cluster) {
	p.t.Helper()
	p.load = startLoad(p.t, p.history, p.rng, loadSetup{clients: 1, depth: 4, reads: 2, only: "db", pause: 100 * time.Millisecond}, c.servers...)
	p.load.awaitWrites(c, 20, soon)
}

// ownCommand runs a command at the first server, with the program that this server runs.
func (c *cluster) ownCommand(args ...string) outcome {
	c.t.Helper()
	return c.servers[0].ownCommand(args...)
}

func (s *server) ownCommand(args ...string) outcome {
	s.t.Helper()
	return cliOf(s.t, cmp.Or(s.program, program), append(args, "--admin", s.admin)...)
}

func (p *sitePair) must(c *cluster, args ...string) {
	p.t.Helper()
	if out := c.ownCommand(args...); out.code != 0 {
		p.t.Fatalf("%s: %s: %v", c.setup.name, strings.Join(args, " "), out)
	}
}

// upgrade restarts one server after the other with the tested program.
func (p *sitePair) upgrade(c *cluster) {
	p.t.Helper()
	for _, s := range c.servers {
		s.stop(syscall.SIGTERM)
		p.load.awaitWrites(p.first, 20, soon)
		s.program = ""
		s.start()
		c.awaitHealthy()
		p.load.awaitWrites(p.first, 20, soon)
		// While the releases are mixed, writes must still reach the standby.
		p.awaitStandbyOfVol0()
	}
}

// addData makes a snapshot of vol0 and a volume with random data at the first site, both of that name. It returns when
// the archive has them, and a newer base of vol0.
func (p *sitePair) addData(name string) {
	p.t.Helper()
	p.must(p.first, "snapshot", "create", volumeName+"@"+name)
	p.must(p.first, "volume", "create", name, "4MiB")
	tool(p.t, "nbdcopy", randomFile(p.t, p.t.TempDir(), "data", 4), p.first.exportURI(name))
	for _, export := range []string{snapshotExport(name), name} {
		p.exports[export] = p.mustRead(p.first, export)
	}
	p.awaitBackups(p.first, volumeName, name)
	bases := p.basesOfVol0()
	p.first.awaitSlowly("a new base of vol0", func() (bool, string) { return p.basesOfVol0() > bases, p.first.master().tail(10) })
}

// basesOfVol0 counts the bases that the first site has logged.
func (p *sitePair) basesOfVol0() (n int) {
	p.t.Helper()
	for _, s := range p.first.servers {
		text, err := os.ReadFile(s.log)
		if err != nil {
			p.t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, "the archive has a new base") && strings.Contains(line, volumeName) {
				n++
			}
		}
	}
	return n
}

func (p *sitePair) awaitBackups(c *cluster, volumes ...string) {
	p.t.Helper()
	for _, volume := range volumes {
		p.must(c, "backup", "wait", volume, "--timeout", "80s")
	}
}

// awaitStandbyOfVol0 stops the client until the standby of vol0 equals its source.
func (p *sitePair) awaitStandbyOfVol0() {
	p.t.Helper()
	p.load.stop()
	p.first.quiesce()
	p.awaitContent(p.standby, volumeName, p.mustRead(p.first, volumeName))
	p.startClient(p.first)
}

// awaitStandbys waits until the standby site has everything, and neither site's status complains.
func (p *sitePair) awaitStandbys() {
	p.t.Helper()
	p.awaitStandbyOfVol0()
	p.awaitExports(p.standby)
	for _, c := range []*cluster{p.first, p.standby} {
		c.awaitSlowly(c.setup.name+" has nothing to report", func() (bool, string) {
			out := c.ownCommand("status")
			return out.code == 0, out.String()
		})
	}
}

func (p *sitePair) awaitExports(c *cluster) {
	p.t.Helper()
	for _, export := range slices.Sorted(maps.Keys(p.exports)) {
		p.awaitContent(c, export, p.exports[export])
	}
}

// finish checks the upgraded sites: the backups that both releases have made, and a switch of sites in each direction.
func (p *sitePair) finish() {
	p.t.Helper()
	p.addData("after")
	p.awaitStandbys()
	p.must(p.first, "backup", "verify", volumeName, "--read-data")
	for _, snapshot := range []string{"before", "between", "after"} {
		p.must(p.standby, "backup", "restore", "restored", "--source", volumeName+"@"+snapshot, "--backup", "no")
		p.awaitContent(p.standby, "restored", p.exports[snapshotExport(snapshot)])
		p.must(p.standby, "volume", "remove", "restored", "--yes", "--accept-loss")
	}

	p.switchSites(p.first, p.standby)
	p.must(p.standby, "backup", "wait", "--all", "--timeout", "80s")
	p.must(p.first, "backup", "follow", p.store.url, "--key", p.store.key)
	p.switchSites(p.standby, p.first)
	p.load.stop()
	p.first.finish()
	p.standby.finish()
}

// switchSites moves the client to the other site, which must have every write that was acknowledged.
func (p *sitePair) switchSites(from, to *cluster) {
	p.t.Helper()
	p.load.stop()
	from.quiesce()
	last := p.mustRead(from, volumeName)
	p.must(from, "backup", "wait", "--all", "--timeout", "80s")
	to.awaitSlowly(to.setup.name+" can activate its standbys", func() (bool, string) {
		out := to.ownCommand("backup", "activate", "--all", "--dry-run")
		if out.code == 0 { // the first copies are complete too
			out = to.ownCommand("backup", "activate", "--all", "--dry-run", "--ignore-archive")
		}
		return out.code == 0, out.String()
	})
	p.must(to, "backup", "activate", "--all")
	if !bytes.Equal(p.mustRead(to, volumeName), last) {
		p.t.Fatalf("vol0 at %s differs from what %s had", to.setup.name, from.setup.name)
	}
	if err := p.history.readAll(to.servers[0], "readonly"); err != nil {
		p.t.Fatal(err)
	}
	p.awaitExports(to)
	p.startClient(to)
}

func (p *sitePair) awaitContent(c *cluster, export string, want []byte) {
	p.t.Helper()
	c.awaitSlowly(fmt.Sprintf("%s has the content of %s", c.setup.name, export), func() (bool, string) {
		got, err := p.read(c, export)
		if err != nil {
			return false, err.Error()
		}
		return bytes.Equal(got, want), "the content differs"
	})
}

func (p *sitePair) mustRead(c *cluster, export string) []byte {
	p.t.Helper()
	content, err := p.read(c, export)
	if err != nil {
		p.t.Fatal(err)
	}
	return content
}

func (p *sitePair) read(c *cluster, export string) ([]byte, error) {
	file := filepath.Join(c.dir, "export")
	readOnly := export + "?readonly"
	if strings.Contains(export, "?") {
		readOnly = export + "&readonly"
	}
	if out, err := exec.Command("nbdcopy", "--connections=1", c.exportURI(readOnly), file).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("read %s at %s: %w: %s", export, c.setup.name, err, out)
	}
	return os.ReadFile(file)
}

func snapshotExport(snapshot string) string { return volumeName + "?at=" + snapshot }

func (c *cluster) exportURI(export string) string {
	return "nbd://" + c.servers[0].nbd + "/" + url.PathEscape(export)
}

package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestNewNodeJoinsAsADoorAndFollowsItsLabel(t *testing.T) {
	c := newCluster(t)
	a, _, third := c.startThree()
	d := c.machine("d", 4, zoneLabel+"=north").start()
	a.awaitServers("a", "b", "c", "d*")
	await(t, "the door is ready", d.probed)
	d.checkContent()
	await(t, "the door has its place", func() error {
		s, err := a.status(t.Context())
		if want := map[string]string{"host": "d", "zone": "north"}; len(s.Servers) != 4 || !maps.Equal(s.Servers[3].Place, want) {
			return fmt.Errorf("the servers are %+v (%v)", s.Servers, err)
		}
		return nil
	})

	d.label("disk=ssd")
	third.label()
	a.awaitVolume(client.StateHealthy, "a", "b", "d")
	a.awaitServers("a", "b", "c*", "d")
	third.checkContent()

	third.label("disk=ssd")
	d.label()
	a.awaitVolume(client.StateHealthy, "a", "b", "c")
}

func TestDeletedNodeIsRetiredOnceItsCopiesAreHealed(t *testing.T) {
	c := newCluster(t)
	a, _, third := c.startThree()
	third.stop()
	third.deleteNode()
	a.awaitLog("server c stays until its copies are healed")
	a.awaitServers("a", "b", "c?")

	c.machine("d", 3).start() // with the address of c
	a.awaitVolume(client.StateHealthy, "a", "b", "d")
	a.awaitServers("a", "b", "d")
	await(t, "the registry knows it", func() error {
		if e := c.registry()["c"]; !e.retired() {
			return fmt.Errorf("it has %+v", e)
		}
		return nil
	})

	third.moveTo(5)
	third.label("disk=ssd")
	third.start()
	a.awaitServers("a", "b", "d", candidateID("c", 1))
	third.checkContent()
	must(os.Stat(filepath.Join(third.o.dataDir("c"), "images", "data.img")))(t)
}

func TestNodeThatIsOnlyDownIsNotHealed(t *testing.T) {
	c := newCluster(t)
	a, _, third := c.startThree()
	d, e := c.machine("d", 4).start(), c.machine("e", 5, "disk=none").start()
	a.awaitServers("a", "b", "c", "d", "e*")
	third.stop()
	a.awaitServers("a", "b", "c?", "d", "e*")
	e.stop()
	e.deleteNode()
	d.awaitServers("a", "b", "c?", "d") // the round that retired e has looked at c first
	a.awaitVolume(client.StateDegraded, "a", "b", "c")
	if strings.Contains(a.out.String(), "node=c") {
		t.Fatal("c was taken for deleted")
	}
}

func TestServersStartWithoutKubernetes(t *testing.T) {
	c := newCluster(t)
	a, b, third := c.startThree()
	for _, m := range []*machine{a, b, third} {
		m.stop()
	}
	c.change(func() { c.down = true })
	third.moveTo(4)
	for _, m := range []*machine{a, b, third} {
		m.start()
	}
	a.awaitVolume(client.StateHealthy, "a", "b", "c")
	third.checkContent()
}

func TestClusterOutlivesItsSecretItsRegistryAndItsAddresses(t *testing.T) {
	c := newCluster(t)
	a, b, third := c.startThree()
	c.change(func() { *c.objects[caName], *c.objects[registryName] = object{version: 1000}, object{version: 1000} })
	d := c.machine("d", 4, "disk=none").start()
	d.awaitServers("a", "b", "c", "d*") // the others have reloaded their certificates
	for _, m := range []*machine{a, b, third, d} {
		m.stop()
	}
	for i, m := range []*machine{a, b, third} {
		m.moveTo(i + 2) // each takes the address of another
		m.start()
	}
	a.awaitVolume(client.StateHealthy, "a", "b", "c")
	b.checkContent()
}

func TestReinstalledNodeIsRefilledAndItsDiskMayReturn(t *testing.T) {
	c := newCluster(t)
	a, _, third := c.startThree()
	disk := third.o.dir
	for _, dir := range []string{must(os.MkdirTemp(c.dir, ""))(t), disk} {
		third.stop()
		a.awaitVolume(client.StateDegraded, "a", "b", "c")
		third.o.dir = dir
		third.start()
		a.awaitVolume(client.StateHealthy, "a", "b", "c")
		third.checkContent()
	}
}

func TestRenamedNodeKeepsItsServerOnceTheOldNameIsDeleted(t *testing.T) {
	c := newCluster(t)
	old := c.machine("old", 1).start()
	old.awaitServers("old")
	old.stop()
	renamed := c.machine("new", 2)
	renamed.o.dir = old.o.dir
	renamed.start().awaitLog("kubectl delete node old")
	if renamed.server.Load() != nil {
		t.Fatal("a copy of a disk would run beside its original")
	}
	old.deleteNode()
	renamed.awaitServers("old")
}

func TestUpgradeWaitsForHealthyVolumesAndReadinessDoesNot(t *testing.T) {
	c := newCluster(t)
	a, b, third := c.startThree()
	third.stop()
	a.awaitVolume(client.StateDegraded, "a", "b", "c")
	check(t, errors.Join(a.probed(), b.probed()))

	c.change(func() { c.rolling = true })
	a.stops <- syscall.SIGTERM
	a.awaitLog("the upgrade waits")
	c.change(func() { c.rolling, c.asked = false, 0 }) // a rollback
	await(t, "the pod still waits", func() (err error) {
		c.change(func() {
			if c.asked < 2 {
				err = errors.New("it does not ask again")
			}
		})
		return err
	})
	c.change(func() { c.rolling = true })
	a.checkContent()
	third.start()
	a.awaitEnd()

	b.awaitVolume(client.StateDegraded, "a", "b", "c")
	b.stops <- syscall.SIGTERM
	b.awaitLog("the upgrade waits")
	b.stop() // a second signal

	third.awaitServers("a?", "b?", "c")
	c.change(func() { c.rolling = false })
	third.stop() // as by a shutdown
}

func TestServerOutlastsTheReleaseOfVolumesAndIsRestartedAfterACrash(t *testing.T) {
	m := newCluster(t).machine("a", 1)
	// A shutdown signals every process. The reload shows that the server has handled the signal before it.
	released := filepath.Join(m.o.dir, "released")
	m.o.release = []string{"sh", "-ec", `kill -TERM $MAINPID; kill -HUP $MAINPID; read _ <"$1.go"; "$0" status --admin "$2"; touch "$1"`, program, released, m.o.adminSocket()}
	check(t, syscall.Mkfifo(released+".go", 0o600))
	m.start().awaitServers("a")
	check(t, m.server.Load().running().Kill())
	m.awaitLog("the server has ended")
	m.awaitServers("a")

	m.stops <- syscall.SIGTERM
	m.awaitLog("configuration reloaded")
	check(t, os.WriteFile(released+".go", []byte("\n"), 0))
	m.awaitEnd()
	must(os.Stat(released))(t)
	m.awaitLog("msg=stopped")
}

func TestReleaseOfVolumesIsRepeatedOnlyIfTheShutdownsSignalsEndIt(t *testing.T) {
	m := newCluster(t).machine("a", 1)
	// As in main. Under nohup, the command would otherwise inherit that SIGHUP is ignored.
	hups := make(chan os.Signal, 1)
	signal.Notify(hups, syscall.SIGHUP)
	defer signal.Stop(hups)
	runs := filepath.Join(m.o.dir, "runs")
	// The first run gets SIGTERM, the second gets SIGHUP, and the third fails by itself.
	m.o.release = []string{"sh", "-c", `printf x >>"$0"; case $(cat "$0") in x) kill -TERM $$ ;; xx) kill -HUP $$ ;; esac; exit 7`, runs}
	m.start().awaitServers("a")
	m.stop()
	if got := len(must(os.ReadFile(runs))(t)); got != 3 {
		t.Errorf("the command ran %d times, want 3", got)
	}
	m.awaitLog(`msg="cannot release the node's volumes" err="exit status 7"`)
}

func TestVolumesAreReleasedWhileTheServerIsDown(t *testing.T) {
	m := newCluster(t).machine("a", 1)
	released := filepath.Join(m.o.dir, "released")
	m.o.release = []string{"touch", released}
	m.o.program = filepath.Join(m.o.dir, "missing") // so the server never runs
	m.start().awaitLog("the server has ended")
	m.stop()
	must(os.Stat(released))(t)
}

func TestVolumesAreNotReleasedOnAHostWithAServerOfItsOwn(t *testing.T) {
	m := newCluster(t).machine("a", 1)
	released := filepath.Join(m.o.dir, "released")
	m.o.release = []string{"touch", released}
	check(t, os.WriteFile(m.o.hostConfig, nil, 0o600))
	m.start().awaitLog("a blockrepl server of its own")
	m.stop()
	if _, err := os.Stat(released); err == nil {
		t.Error("the agent has run the command, which the server's own unit runs")
	}
}

func TestNodeWithAServerOfItsOwnGetsNoSecond(t *testing.T) {
	c := newCluster(t)
	m := c.machine("a", 1)
	check(t, os.WriteFile(m.o.hostConfig, nil, 0o600))
	await(t, "the pod is ready", m.start().probed)
	if len(c.registry()) > 0 || m.server.Load() != nil {
		t.Fatal("the agent runs a server")
	}
	b := c.machine("b", 2).start()
	b.awaitLog("node a has a blockrepl server of its own")
	if len(c.registry()) > 0 {
		t.Fatal("a node without a server starts a second cluster")
	}
	m.deleteNode()
	b.awaitServers("b")
	m.awaitLog("the chart runs those of other nodes")
	if m.probed() == nil {
		t.Fatal("the pod is ready, although the nodes are in two clusters")
	}
}

func TestShortenedGracePeriodEndsTheWaitOfAnUpgrade(t *testing.T) {
	c := newCluster(t)
	a, _, third := c.startThree()
	third.stop()
	a.awaitVolume(client.StateDegraded, "a", "b", "c")
	c.change(func() { c.rolling = true })
	a.stops <- syscall.SIGTERM
	a.awaitLog("the upgrade waits")
	c.change(func() { c.expired = true })
	a.awaitEnd()
}

func TestNewNodeWaitsForALostRegistryToBeRefilled(t *testing.T) {
	c := newCluster(t)
	a := c.machine("a", 1).start()
	a.awaitServers("a")
	a.stop()
	c.change(func() { *c.objects[registryName] = object{version: 1000} })
	b := c.machine("b", 2)
	b.o.foundAfter, a.o.foundAfter = time.Hour, time.Hour
	b.start().awaitLog("no server is registered")
	if b.server.Load() != nil {
		t.Fatal("the new node is a cluster of its own")
	}
	a.start()
	b.awaitServers("a", "b")
}

func TestServerWithARemovedVolumeDoesNotBecomeADoor(t *testing.T) {
	c := newCluster(t)
	a, _, third := c.startThree()
	await(t, "the volume is removed", func() error {
		list, err := a.admin.Volumes(t.Context())
		if err != nil || len(list.RemovedOn("c")) > 0 {
			return err
		}
		if len(list.Volumes) > 0 { // an answer may have been late
			_, err = a.admin.Remove(t.Context(), "data", client.RemoveRequest{})
		}
		return fmt.Errorf("c does not keep it (%v)", err)
	})
	third.label()
	third.awaitLog("the server keeps removed volumes")
	a.awaitServers("a", "b", "c")
}

func TestDeletedNodeThatStillRunsHoldsUpNoRetirement(t *testing.T) {
	c := newCluster(t)
	a, b, third := c.machine("a", 1).start(), c.machine("b", 2).start(), c.machine("c", 3).start()
	for _, m := range []*machine{a, b, third} {
		m.awaitServers("a", "b", "c")
	}
	a.deleteNode()
	a.awaitLog("node a is deleted")
	third.stop()
	third.deleteNode()
	b.awaitServers("a", "b")
}

func TestRunningServerUsesANewCA(t *testing.T) {
	c := newCluster(t)
	a, b := c.machine("a", 1).start(), c.machine("b", 2).start()
	a.awaitServers("a", "b")
	b.stop()
	a.awaitServers("a", "b?")
	c.change(func() { *c.objects[caName] = object{version: 1000} }) // the configuration stays the same
	b.start()
	a.awaitServers("a", "b")
}

package main

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"
)

const (
	model    = "blockrepl/sim"
	bubble   = "blockrepl/sim/bubble"
	guests   = "blockrepl/sim/guesttest"
	standby  = "blockrepl/backup/standby"
	archiver = "blockrepl/backup/uploader"
	e2e      = "cmd/blockrepl/e2e"
	driver   = "deploy/csi"       // a module of its own
	provider = "deploy/terraform" // likewise

	longTests    = "BLOCKREPL_CAMPAIGN=1"
	stableKernel = "BLOCKREPL_KERNEL=old"
)

var (
	// withDeadlines matches the packages whose tests wait for real clients, processes or kernels.
	withDeadlines = regexp.MustCompile(`^(nbd$|cmd/blockrepl/|deploy/)|/(attach|cert|term|linuxhost|guesttest)(/|$)`)
	// withKernels matches the packages whose tests boot kernels.
	withKernels = regexp.MustCompile(`^deploy/csi$|/(e2e|linuxhost|guesttest)(/|$)`)
	// withoutRaces matches the packages in which the race detector can find nothing, because they have one goroutine, or
	// because their servers are other processes. The search gives the bubble steps of its own.
	withoutRaces = regexp.MustCompile(`/(core|sim|e2e|election|sharespec)(/|$)|^(deploy/|\.ci/|cmd/blockrepl$)`)
)

// raceSkips leaves out the checks of the source text, and two tests of the pacer whose figures depend on the order of
// goroutines, which the detector shuffles.
const raceSkips = "-test.skip=^TestTidy|^TestDistanceDoesNotShrinkACopy$|^TestManyCopiersLeaveAWriterHalf$"

// gateSteps lists the fixed work, which includes every test that `make ci` shortens or leaves out. The longest steps come
// first, so that the processors finish together.
//
// The fleet plays the seeds in which each command meets each fault, the seeds of the profile writers, by which the
// mutants are found, and the first seeds of each other profile. Further seeds are the search's.
func gateSteps(packages []string) []step {
	steps := []step{
		{name: "fleet/pairs", pkg: bubble, build: replaying, tests: "^TestFleet$/^pairs$", args: "-pairs -meetings"},
		{name: "plans", pkg: bubble, build: replaying, tests: "^TestFleetScripts$"},
		{name: "rows", pkg: bubble, build: replaying, args: "-test.skip=^TestFleet(Scripts)?$"},
		{name: "fleet/profiles", pkg: bubble, build: replaying, tests: "^TestFleet$", args: "-test.skip=^TestFleet$/^(pairs|writers)$"},
		{name: "fleet/writers", pkg: bubble, build: replaying, tests: "^TestFleet$/^writers$"},
		{name: "model", pkg: model, args: "-every-seed -schedules=1000"},
		// This seed once stopped virtual time. It is no saved plan, because those also run on Go's own runtime, where it may hang.
		{name: "fleet/slow-log", pkg: bubble, build: replaying, tests: "^TestFleet$/^writers$", args: "-seed=1196014950041"},
	}
	for i := range steps {
		steps[i].load, steps[i].limit = simulating, time.Hour
	}
	for _, target := range []string{"cross", "api", "alerts"} {
		steps = append(steps, step{name: target, command: []string{"make", target}})
	}
	steps = append(steps,
		endToEnd("processes", "", "-test.parallel=3 -test.skip=^Test(Kernel|Recipe|Share[A-Z]|SitesAreUpgraded|ThiefAtARealStore)"),
		endToEnd("kernel/newest", "", "").only("TestKernel"),
		endToEnd("kernel/stable", "", "", stableKernel).only("TestKernelClient", "TestKernelDeviceAtADoor"),
		endToEnd("upgrade/sites", "", "", longTests).only("TestSitesAreUpgradedOneAfterTheOther"),
		endToEnd("upgrade/disks", "", "", longTests).only("TestSitesAreUpgradedWithDisksAndProjects"))
	for _, pkg := range packages {
		if pkg != model && pkg != bubble && !withKernels.MatchString(pkg) {
			steps = append(steps, testsOf("packages", pkg))
		}
	}
	for _, pkg := range packages {
		switch {
		case pkg == driver:
			s := testsOf("csi", pkg)
			s.name, s.args = "csi", "-test.parallel=3"
			steps = append(steps, s)
		case pkg == guests: // its only test is a long one
			steps = append(steps, testsOf("kernel", pkg, longTests))
		case pkg != e2e && withKernels.MatchString(pkg):
			steps = append(steps, testsOf("kernel", pkg))
		}
	}
	steps = append(steps,
		endToEnd("kernel/multipath", "", "", longTests, stableKernel).only("TestKernelMultipath"),
		endToEnd("shares", "^TestShareTakeoverOnDebian", "", longTests, stableKernel))
	for _, store := range []string{"ceph", "minio", "seaweedfs"} {
		steps = append(steps, step{
			name: "stores/" + store, pkg: "blockrepl/backup/objstore", command: []string{".ci/stores", store}, reads: []string{".ci/stores"}, load: waiting,
		}.only("TestStoresKeep", "TestVolumeIsRestoredFromABucket", "TestLongListings", "TestTryFindsNoFault", "TestConcurrentSwaps", "TestBackupsAreReplaced", "TestHeldUploadAppears", "TestReceiptsDate"))
		drill := endToEnd("thief/"+store, "", "").only("TestThiefAtARealStore")
		drill.command, drill.reads = []string{".ci/stores", store}, []string{".ci/stores"}
		steps = append(steps, drill)
	}
	for _, pkg := range packages {
		if !withoutRaces.MatchString(pkg) {
			s := testsOf("race", pkg)
			s.build, s.args = racingInRealTime, "-test.short "+raceSkips
			if withKernels.MatchString(pkg) {
				s.args += "|^TestKernel"
			}
			steps = append(steps, s)
		}
	}
	// The search runs these beside steps that compute. Here they meet only each other.
	for i := range steps {
		if steps[i].load == alone {
			steps[i].load = waiting
		}
	}
	return steps
}

// searchSteps lists one round of the search. It runs the tests of every package, also the long ones.
func searchSteps(packages []string) []step {
	// A server of the large fleet has ten volumes, and takes 200 MiB of disk.
	servers := cmp.Or(os.Getenv("FLEET"), fmt.Sprint(min(25*runtime.NumCPU(), 100)))
	steps := []step{
		{name: "fleet/pairs", pkg: bubble, build: replaying, tests: "^TestFleet$/^pairs$", args: "-seed=$SEED -save=$PLANS -pairs -meetings", limit: time.Hour},
		{name: "rows", pkg: bubble, build: replaying, args: "-seed=$SEED -replays=50 -test.skip=^TestFleet(Scripts)?$"},
		{name: "model", pkg: model, args: "-from=$SEED -schedules=10000"},
		{name: "archive", pkg: archiver, tests: "^TestArchiveHistories$", args: "-archive-seed=$SEED -archive-histories=40"},
		{name: "sites", pkg: standby, tests: "^TestSites(ByName)?$", args: "-sites-seed=$SEED -sites-seeds=20"},
		{name: "mishaps", pkg: standby, tests: "^TestSitesWithMishaps$", args: "-sites-seed=$SEED -sites-seeds=20"},
		endToEnd("chaos", "^TestChaos$", "", "BLOCKREPL_CHAOS=2m"),
		{name: "fuzz", command: []string{"make", "fuzz"}, load: alone},
		{name: "mutants", command: []string{"make", "mutants", "TESTTIME=55m"}, load: alone, limit: time.Hour},
		{name: "large", command: strings.Fields("go run ./bench -fleet-timeout 4s -out bin/campaign/search/large -fleet " + servers), env: []string{"GOGC="}, load: alone, cleansUp: true},
		{name: "repeat/idle", command: strings.Fields(".ci/test quick -short -p 3 -timeout 24m -count=3"), load: alone, cleansUp: true},
		{name: "repeat/busy", command: strings.Fields(".ci/test quick -short -p 3 -timeout 24m -count=2"), load: alone, cleansUp: true, busy: true},
		{name: "race/all", pkg: bubble, build: racing, tests: "^TestFleet$/^all$", args: "-seed=$SEED -fleets=2 -shorten=false", load: alone},
		{name: "race/writers", pkg: bubble, build: racing, tests: "^TestFleet$/^writers$", args: "-seed=$SEED -fleets=10 -shorten=false", load: alone},
	}
	for i := 1; i <= 8; i++ {
		steps = append(steps,
			step{name: fmt.Sprint("fleet/all/", i), pkg: bubble, build: replaying, tests: "^TestFleet$/^all$", args: "-seed=$SEED -save=$PLANS -fleets=30"},
			step{name: fmt.Sprint("fleet/profiles/", i), pkg: bubble, build: replaying, tests: "^TestFleet$", args: "-seed=$SEED -save=$PLANS -fleets=3"},
			step{name: fmt.Sprint("fleet/writers/", i), pkg: bubble, build: replaying, tests: "^TestFleet$/^writers$", args: "-seed=$SEED -save=$PLANS -fleets=30"})
	}
	for _, pkg := range packages {
		switch {
		case pkg == e2e:
			steps = append(steps, endToEnd("e2e", "", "-test.parallel=3", longTests).inShards(16)...)
		case withKernels.MatchString(pkg):
			steps = append(steps, testsOf("kernel", pkg, longTests))
		case pkg != model && pkg != bubble:
			steps = append(steps, testsOf("packages", pkg, longTests))
		}
		if !withoutRaces.MatchString(pkg) {
			s := testsOf("race", pkg)
			// The timers of a synctest bubble share one context of the detector, which crashes if two processors use it at once.
			s.build, s.args = racing, "-test.short -test.cpu=1 "+raceSkips
			slowest := map[string]int{"server": 8, "commands": 4, "populate": 4, "restorer": 2, "standby": 4, "snapshot": 2, "image": 2, "archive": 2}
			steps = append(steps, s.inShards(slowest[path.Base(pkg)])...)
		}
	}
	return steps
}

func kubeSteps() []step {
	steps := []step{
		{name: "chart", command: []string{"make", "chart"}},
		{name: "kube", command: []string{".ci/lab", "kube", "chart"}},
		{name: "kube-hosts", command: []string{".ci/lab", "kube-hosts", "hosts"}},
		{name: "kube-e2e", command: []string{".ci/lab", "kube-e2e", "chart", "e2e"}},
	}
	for i := range steps {
		steps[i].load, steps[i].limit = alone, 3*time.Hour
	}
	return steps
}

// testsOf returns the step that runs all tests of a package.
func testsOf(part, pkg string, env ...string) step {
	s := step{name: part + "/" + pkg, pkg: pkg, env: env, cleansUp: true}
	if withDeadlines.MatchString(pkg) {
		s.load = alone
	}
	s.program = pkg == e2e || strings.HasPrefix(pkg, driver)
	switch {
	case pkg == "cmd/blockrepl", pkg == "blockrepl/sim/mutants", pkg == ".ci/campaign":
		s.reads = []string{"."} // they run go or git on the whole source
	case pkg == provider:
		s.name, s.program, s.load = "terraform", true, waiting
		s.command, s.reads = []string{".ci/tofu"}, []string{".ci/tofu", provider, "docs/platforms/terraform.md"}
	case s.load == alone:
		s.reads = []string{"deploy", "Makefile", path.Join(pkg, "testdata")}
	}
	return s
}

func endToEnd(name, tests, args string, env ...string) step {
	s := testsOf("", e2e, env...)
	s.name, s.tests, s.args = name, tests, args
	return s
}

// testedPackages returns the directories that have tests. Kubernetes' own suite needs the lab, which builds it.
func testedPackages(root string) (packages []string, err error) {
	files, err := sourceFiles(root, "*_test.go", ":!*/testdata/*", ":!deploy/kubelab")
	for _, name := range files {
		packages = append(packages, path.Dir(name))
	}
	slices.Sort(packages)
	return slices.Compact(packages), err
}

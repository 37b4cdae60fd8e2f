package docker

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/docker/go-plugins-helpers/volume"
)

// teamsDoor starts a server with the project "shop", and a limited door that is an operator of the project.
func teamsDoor(t *testing.T, patterns ...string) (door, member *testServer) {
	pki := cmdtest.PKI(t, "test", "server-a")
	ca, err := cert.OpenOrCreateCA(filepath.Join(pki, "ca"), "test", time.Hour)
	must(t, err)
	request := cert.ServerRequest("w")
	request.Limit = cert.Limit{Projects: []string{"shop"}, Operator: true}
	must(t, ca.Issue(filepath.Join(pki, "server-w"), "test", request, time.Hour))
	tables := ""
	add := func(id string, more ...string) *testServer {
		addr := porttest.Reserve(t)
		crt, key, ca := cert.ServerFiles(filepath.Join(pki, "server-"+id))
		tables += fmt.Sprintf("[[server]]\nid = %q\naddr = %q\n", id, addr)
		s := newServer(t, id, addr, append(more, tables, fmt.Sprintf("[peer_tls]\ncert = %q\nkey = %q\nca = %q", crt, key, ca))...)
		s.start()
		return s
	}
	member = add("a")
	eventually(t, func() error {
		_, err := member.Admin.CreateProject(t.Context(), "shop", client.ProjectRequest{Patterns: patterns})
		return err
	})
	return add("w", "door = true"), member
}

func TestPluginOnATeamsDoor(t *testing.T) {
	defer func() { startServer = startLoneServer }()
	startServer = func(t *testing.T, _ ...string) Options {
		door, _ := teamsDoor(t, Prefix+"*")
		return door.Options
	}
	for name, test := range map[string]func(*testing.T){
		"ConcurrentCreations": TestConcurrentCreationsYieldOneIntactVolume,
		"Options":             TestNewVolumeHasItsOptions,
		"BadRequests":         TestBadRequestsLeaveNothingBehind,
		"ForeignFormat":       TestForeignVolumeIsNeitherFormattedNorClaimed,
		"Reboot":              TestRebootedHostReleasesItsVolumes,
		"Rename":              TestRenamedVolumeIsForgottenUnderItsOldName,
		"NameTaken":           TestRemoveSparesAVolumeThatTookTheNameMeanwhile,
		"RacingHosts":         TestOneOfRacingHostsBecomesTheOwner,
		"Rival":               TestOwnerIsCheckedAgainAfterTheFirstWrite,
		"DeadHost":            TestReleasedMountNeverWritesAgain,
		"InUseElsewhere":      TestVolumeInUseElsewhereIsRefusedWithoutAWait,
	} {
		t.Run(name, test)
	}
}

func TestTeamsHostIsHeldToItsProject(t *testing.T) {
	door, member := teamsDoor(t, Prefix+"data*", Prefix+"exact")
	foreign := newTarget(t, newHost(t, member.Options), "payroll")
	p := newHost(t, door.Options)
	newTarget(t, p, "data")

	if list, err := p.List(t.Context(), nil); err != nil || len(list.Volumes) != 1 {
		t.Errorf("got %+v, %v, want only the project's volume", list, err)
	}
	_, err := p.Mount(t.Context(), &volume.MountRequest{Name: "payroll"})
	wantError(t, err, "no running server has the volume")
	_, err = target{p.NBD, "payroll", foreign.uuid}.owner(t.Context())
	wantError(t, err, "only the volumes of project shop")
	must(t, p.Remove(t.Context(), &volume.RemoveRequest{Name: "payroll"})) // as for a volume that does not exist
	_, err = foreign.owner(t.Context())
	must(t, err)

	for _, name := range []string{"payroll", "unused"} {
		wantError(t, create(p, name, "size=16MiB"), "docker."+name+", because that name is outside project shop (docker.data*,docker.exact)")
	}
	wantError(t, create(p, "exact", "size=16MiB"), "add the pattern docker.exact.*")
	_, err = member.Admin.SetProject(t.Context(), "shop", client.ProjectRequest{SizeBytes: new(int64(2 * sizeMin))})
	must(t, err)
	must(t, create(p, "data2", "size=16MiB")) // the scratch volume and the final one count once
	wantError(t, create(p, "data3", "size=16MiB"), "quota")

	member.stop()
	wantKnown(t, "no server answers the door", p, true)
	if _, err := p.reach(t.Context(), "data"); !isAway(err) {
		t.Errorf("got %v, want an error for which a mount waits", err)
	}
}

func TestLongNamesHaveScratchNamesOfTheirOwn(t *testing.T) {
	projects := []client.Project{{Patterns: []string{Prefix + "x*"}}}
	long := strings.Repeat("x", nameMax-1)
	names := map[string]bool{}
	for _, name := range []string{scratchName("aaaaaa", long+"1", projects), scratchName("aaaaaa", long+"2", projects), scratchName("bbbbbb", long+"1", projects)} {
		if !client.ValidName(name) || projectOf(name, projects) == nil || names[name] {
			t.Errorf("%s is invalid, outside the project, or not unique", name)
		}
		names[name] = true
	}
}

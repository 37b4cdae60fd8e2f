package commands

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/backup/restorejob"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/volumeops"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// These tests cover failures after a change, which were reported as having no effect.

// replies is a server that has a list of answers for the last element of each path. The last answer repeats.
type replies map[string][]any

var (
	refusedReply = &client.CommandError{Code: client.CodeRefused, Text: "not now"}
	timeoutReply = &client.CommandError{Code: client.CodeTimeout, Text: "the outcome is unknown"}
)

// noReply makes a request wait until its sender gives up.
type noReply struct{}

func (s replies) RoundTrip(r *http.Request) (*http.Response, error) {
	name, rec := path.Base(r.URL.Path), httptest.NewRecorder()
	var answer any = &client.CommandError{Code: client.CodeNotFound, Text: "the test has no answer for " + name}
	if list := s[name]; len(list) > 0 {
		answer, s[name] = list[0], list[min(1, len(list)-1):]
	}
	if answer == (noReply{}) {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	if _, failed := answer.(*client.CommandError); failed {
		rec.WriteHeader(http.StatusConflict)
	} else if err, lost := answer.(error); lost {
		return nil, err
	}
	err := json.NewEncoder(rec).Encode(answer)
	return rec.Result(), err
}

// wantFailure runs a line with --json, and checks the exit status, the code and the text of its error.
func (s replies) wantFailure(t *testing.T, line string, status int, code, text string) {
	t.Helper()
	var got errorReport
	var out, errs strings.Builder
	synctest.Test(t, func(t *testing.T) {
		env := Env{Stdin: strings.NewReader("disk"), Stdout: &out, Stderr: &errs, Transport: func(client.Addr) http.RoundTripper { return s }}
		got.ExitStatus = Run(t.Context(), strings.Fields(line+" --json"), env)
	})
	lines := strings.Split(strings.TrimSpace(errs.String()), "\n")
	_ = json.Unmarshal([]byte(lines[len(lines)-1]), &got.CommandError) // a quiet exit has no code
	if got.ExitStatus != status || got.Code != code || !strings.Contains(got.Text+"\n"+got.Next, text) {
		t.Errorf("%s: got status %d and code %q, want %d and %q with %q:\n%s", line, got.ExitStatus, got.Code, status, code, text, &errs)
	}
}

// ledByA returns the status of servers a and b, with healthy volumes that a leads.
func ledByA(volumes ...string) client.ClusterStatus {
	st := client.ClusterStatus{Servers: []client.ServerStatus{{Server: "a", Answers: true}, {Server: "b", Answers: true}}}
	for _, name := range volumes {
		st.ClusterVolumes = append(st.ClusterVolumes, client.ClusterVolume{Name: name, UUID: name, State: client.StateHealthy, Master: "a",
			Roster: []client.MemberStatus{{Server: "a", Role: client.RoleCopy, InSync: true}, {Server: "b", Role: client.RoleCopy, InSync: true}}})
	}
	return st
}

func TestBalanceIsIncompleteAfterAMove(t *testing.T) {
	st := ledByA("v0", "v1", "v2", "v3")
	replies{"status": {st}, "balance": {client.BalanceReport{}, refusedReply}}.wantFailure(t, "server balance", term.ExitRefused, client.CodeIncomplete, "not now")
	replies{"status": {st}, "balance": {refusedReply}}.wantFailure(t, "server balance", term.ExitRefused, client.CodeRefused, "not now")

	const line = "server balance --move-copies"
	plan, none := client.MoveReport{Moves: []client.CopyMove{{Volume: "v0", From: "a", To: "c"}}}, client.MoveReport{}
	replies{"level": {plan}, "moves": {none}, "status": {st}}.wantFailure(t, line, term.ExitRefused, client.CodeIncomplete, "did not move")
	replies{"level": {plan}, "moves": {none}, "status": {refusedReply}}.wantFailure(t, line, term.ExitRefused, client.CodeIncomplete, "not now")
	half := &client.CommandError{Code: client.CodeIncomplete, Text: "earlier ones go ahead"}
	replies{"level": {half}}.wantFailure(t, line, term.ExitRefused, client.CodeIncomplete, "go ahead")
}

func TestDrainIsIncompleteAfterItsOrder(t *testing.T) {
	blocked := client.MoveReport{Moves: []client.CopyMove{{Volume: "v0", From: "a", State: client.MoveBlocked}}}
	replies{"drain": {blocked}, "moves": {blocked}}.wantFailure(t, "server drain a", term.ExitRefused, client.CodeIncomplete, "cannot move")
	replies{"drain": {blocked}, "moves": {client.MoveReport{}}, "volumes": {refusedReply}, "status": {refusedReply}}.
		wantFailure(t, "server drain a", term.ExitError, client.CodeIncomplete, "not now")
}

func TestHealIsIncompleteAfterItsOrder(t *testing.T) {
	replies{"heals": {client.HealReport{Servers: []string{"b"}, Silent: []string{"c"}}}}.wantFailure(t, "server heal", term.ExitRefused, client.CodeIncomplete, "did not reach")
	replies{"heals": {client.HealReport{Servers: []string{"b"}}}, "moves": {client.MoveReport{}}, "status": {ledByA("v0")}}.
		wantFailure(t, "server heal", term.ExitRefused, client.CodeIncomplete, "did not heal")
}

func TestActivateAndFollowAreIncompleteAfterAChange(t *testing.T) {
	activated := func(v client.Activation) replies {
		return replies{"activations": {client.ActivateReport{Volumes: []client.Activation{v, {Failure: "no master"}}}}}
	}
	activated(client.Activation{}).wantFailure(t, "backup activate --all", term.ExitError, client.CodeIncomplete, "cannot be activated")
	activated(client.Activation{}).wantFailure(t, "backup activate --all --dry-run", term.ExitRefused, "", "")
	activated(client.Activation{Already: true}).wantFailure(t, "backup activate --all", term.ExitRefused, "", "")
	replies{"follows": {client.FollowReport{Volumes: []client.FollowedVolume{{Failure: "no space"}}}}}.
		wantFailure(t, "backup follow file:///lab", term.ExitError, client.CodeIncomplete, "cannot be followed")
}

func TestScrubOfAllVolumesIsIncompleteAfterARepair(t *testing.T) {
	const line = "volume scrub --all --repair"
	answers := func(list ...any) replies { return replies{"status": {ledByA("v0", "v1")}, "verify": list} }
	repaired := client.VerifyReport{DifferentBytes: 4096, RepairedBytes: 4096, Repaired: true}
	partly := client.VerifyReport{DifferentBytes: 4096}
	answers(client.VerifyReport{}, refusedReply).wantFailure(t, line, term.ExitRefused, client.CodeRefused, "not now")
	answers(repaired, refusedReply).wantFailure(t, line, term.ExitError, client.CodeIncomplete, "not now")
	answers(refusedReply, timeoutReply).wantFailure(t, line, term.ExitError, client.CodeIncomplete, "v0, v1")
	answers(repaired, partly).wantFailure(t, line, term.ExitUnhealthy, "unhealthy", "differ")
}

func TestDrillThatCannotCleanUpIsIncomplete(t *testing.T) {
	if got := codeOf(drillExit(&client.DrillReport{Passed: true, CleanupError: "no majority"})); got != client.CodeIncomplete {
		t.Errorf("got the code %q, want %q", got, client.CodeIncomplete)
	}
}

func TestInterruptedDrillIsIncomplete(t *testing.T) {
	st := client.Status{Volumes: []client.VolumeStatus{{Name: "v0"}}}
	replies{"volumes": {client.VolumeList{Volumes: []client.VolumeLine{{Name: "v0"}}}}, "status": {st}, "drills": {context.Canceled}}.
		wantFailure(t, "backup drill v0", term.ExitError, client.CodeIncomplete, "interrupted")
}

// wantCode calls an operation whose steps s answers, and checks the code with which a server would report its failure.
func (s replies) wantCode(t *testing.T, code string, operate func(context.Context, *client.Client) error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		_, got := operation.Classify(operate(t.Context(), client.NewWithTransport(client.DefaultAddr, s)))
		if got.Code != code || !strings.Contains(got.Text, "not now") {
			t.Errorf("got %+v, want the code %q", got, code)
		}
	})
}

func TestImportIsIncompleteAfterItHasDeletedAnEarlierOne(t *testing.T) {
	begin := func(dryRun bool) func(context.Context, *client.Client) error {
		return func(ctx context.Context, a *client.Client) error {
			_, err := volumeops.Importer{Steps: a}.Begin(ctx, "db", client.CreateRequest{DryRun: dryRun})
			return err
		}
	}
	earlier := client.VolumeList{Volumes: []client.VolumeLine{{Name: "db.partial", Label: client.ImportLabel}}}
	replies{"volumes": {client.VolumeList{}}, "db.partial": {refusedReply}}.wantCode(t, client.CodeRefused, begin(false))
	replies{"volumes": {earlier}, "db": {refusedReply}}.wantCode(t, client.CodeRefused, begin(true))
	replies{"volumes": {earlier}, "db.partial": {client.RemoveReport{}, refusedReply}}.wantCode(t, client.CodeIncomplete, begin(false))
}

func TestRestoreIsIncompleteAfterTheCreate(t *testing.T) {
	restore := func(ctx context.Context, a *client.Client) error {
		reach := func(string, string) restorejob.Operations { return a }
		_, err := restorejob.Attend(ctx, reach, "db", "", client.RestoreJobRequest{}, func(client.RestoreUpdate) {})
		return err
	}
	// changes answers the create and the rename.
	answers := func(st client.ClusterStatus, fill any, changes ...any) replies {
		return replies{"status": {st}, "volumes": {client.VolumeList{}}, "plan-restore": {client.FromArchiveReport{Direct: true}},
			"from-archive": {fill}, "db.partial": changes}
	}
	answers(ledByA(), refusedReply, client.VolumeResource{}).wantCode(t, client.CodeIncomplete, restore)
	answers(ledByA("db.partial"), refusedReply).wantCode(t, client.CodeRefused, restore)
	answers(ledByA("db.partial"), client.FromArchiveReport{Volume: "db.partial"}, refusedReply).wantCode(t, client.CodeIncomplete, restore)
}

func TestForwardedRestoreThatTimesOutIsIncomplete(t *testing.T) {
	const line = "backup restore db --server b --timeout 1s"
	answers := replies{"volumes": {client.VolumeList{}}, "restore-backup": {noReply{}}}
	answers.wantFailure(t, line, term.ExitError, client.CodeIncomplete, "partly restored")
	answers.wantFailure(t, line+" --dry-run", term.ExitUnreachable, client.CodeTimeout, "in time")
}

func TestCloneRollbackAndRecoverAreIncompleteAfterAChange(t *testing.T) {
	half := client.CloneUpdate{CloneReport: client.CloneReport{Partial: "db.partial"}, Failure: refusedReply}
	replies{"clones": {half}}.wantFailure(t, "volume clone v0@monday db", term.ExitError, client.CodeIncomplete, "not now")
	replies{"rollbacks": {client.RollbackReport{}}}.wantFailure(t, "snapshot rollback v0@monday --yes", term.ExitError, client.CodeIncomplete, "has begun")

	st := ledByA("v0", "v1")
	st.ClusterVolumes[0].State, st.ClusterVolumes[1].State = client.StateUnreachable, client.StateUnreachable
	st.Servers[0].Disks = []client.DiskStatus{{Found: []client.FoundImage{{UUID: "v0"}, {UUID: "v1"}}}}
	replies{"status": {st}, "recover": {refusedReply}}.wantFailure(t, "volume recover --all", term.ExitRefused, client.CodeRefused, "not now")
	replies{"status": {st}, "recover": {client.RecoverReport{}, refusedReply}}.wantFailure(t, "volume recover --all", term.ExitError, client.CodeIncomplete, "not now")
	late := &client.CommandError{Text: "late", Code: client.CodeTimeout}
	replies{"status": {st}, "recover": {refusedReply, late}}.wantFailure(t, "volume recover --all", term.ExitError, client.CodeIncomplete, "not now")
}

// Bug: the command succeeded with "no unreachable volume has an image", although it could not see the disks.
func TestRecoverAllDoesNotDenyImagesThatItCannotSee(t *testing.T) {
	st := ledByA("v0")
	replies{"status": {st}}.wantFailure(t, "volume recover --all", term.ExitRefused, client.CodeRefused, "only an admin")
	st.Capacity, st.Incomplete = new(client.Capacity), "start b"
	replies{"status": {st}}.wantFailure(t, "volume recover --all", term.ExitRefused, client.CodeRefused, "start b")
}

// Bug: after an interrupted recovery, the repeated command succeeded without the volume.
func TestRecoverAllNamesAVolumeThatWasGivenUp(t *testing.T) {
	st := ledByA("v0")
	st.Servers[0].Disks = []client.DiskStatus{{Found: []client.FoundImage{
		{Volume: "v0", UUID: "former", Fate: client.FateGivenUp}, {Volume: "db", UUID: "db", Fate: client.FateGivenUp, Path: "/d/1.img"},
		{Volume: "db", UUID: "db", Fate: client.FateGivenUp, Path: "/d/2.img"}}}}
	replies{"status": {st}}.wantFailure(t, "volume recover --all", term.ExitRefused, client.CodeRefused, "db was given up")
	replies{"status": {st}}.wantFailure(t, "volume recover --all", term.ExitRefused, client.CodeRefused, "blockrepl disk discard /d/2.img --accept-loss")
}

func TestUnreadableReportIsAnUnknownOutcome(t *testing.T) {
	replies{"member": {"no report"}}.wantFailure(t, "volume member add db c", term.ExitError, client.CodeTimeout, "")
}

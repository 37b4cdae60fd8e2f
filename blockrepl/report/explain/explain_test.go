package explain

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// All speak for server a, about vol0.
var speaker = Speaker{Volume: "vol0", Self: record.MustServerID("a")}

func servers(names string) (list []record.ServerID) {
	for _, name := range strings.Fields(names) {
		list = append(list, record.MustServerID(name))
	}
	return list
}

func TestReasonsUsePlainEnglish(t *testing.T) {
	disk := wire.Disk{Free: 90 << 20, Need: 115<<20 + 1, Path: "/srv/b"}
	for _, x := range []struct {
		want string
		list []health.Reason
	}{
		{"", nil},
		{"journal: disk on fire", []health.Reason{{Why: health.WhyFailed, Text: "journal: disk on fire"}}},
		{"this server and b each continued without the other; this server's journal has not finished an fsync for 1m; its last durable record number is 7",
			[]health.Reason{{Why: health.WhySplit, Servers: servers("b")}, {Why: health.WhyDiskHangs, For: time.Minute, Seq: 7}}},
		{"the volume exists on b, but this server is not one of its servers (b, c and d)", []health.Reason{{Why: health.WhyNotMember, Servers: servers("b b c d")}}},
		{"the volume exists on b, but there is no link to its master, c, which is to copy it here", []health.Reason{{Why: health.WhyAwaitsMaster, Servers: servers("b c")}}},
		{"this server is becoming the master; it waits for b and c", []health.Reason{{Why: health.WhyBecoming}, {Why: health.WhyAwaits, Servers: servers("b c")}}},
		{"this server is becoming the master; 1 of 3 votes answer, 2 are needed", []health.Reason{{Why: health.WhyBecoming}, {Why: health.WhyVotes, Votes: health.Votes{Of: 3, Have: 1, Need: 2}}}},
		{"writes are blocked, waiting for c: link closed", []health.Reason{{Why: health.WhyWaitsFor, Servers: servers("c"), Peer: health.Down, Text: "link closed"}}},
		{"writes are blocked, waiting for c: it is catching up", []health.Reason{{Why: health.WhyWaitsFor, Servers: servers("c"), Peer: health.CatchUp}}},
		{"writes are blocked: c answers, but has stored nothing above record number 3 for 1m1s", []health.Reason{{Why: health.WhyNoProgress, Servers: servers("c"), Seq: 3, For: 61 * time.Second}}},
		{"b has no space for more records: 90 MiB are free in /srv/b, 116 MiB are needed", []health.Reason{{Why: health.WhyNoSpace, Servers: servers("b"), Disk: disk}}},
		{"this server has no space for more records", []health.Reason{{Why: health.WhyNoSpace, Servers: servers("a")}}},
		{"c is not in sync: link closed; the records that the server lacks were deleted to free some space, so it will be resynced",
			[]health.Reason{{Why: health.WhyOutOfSync, Servers: servers("c"), Peer: health.Down, Text: "link closed"}, {Why: health.WhyShed, Servers: servers("c")}}},
		{"c is not in sync; its journal has reached record number 5 of 8", []health.Reason{{Why: health.WhyOutOfSync, Servers: servers("c"), Peer: health.Live}, {Why: health.WhyJournalAt, Seq: 5, Of: 8}}},
		{"b and c are not in sync", []health.Reason{{Why: health.WhyOutOfSync, Servers: servers("b c")}}},
		{"c is slow: each write waits 34ms for it, and 1.2ms for the others", []health.Reason{{Why: health.WhySlow, Servers: servers("c"), For: 34 * time.Millisecond, Others: 1200 * time.Microsecond}}},
		{"no link to c; writes may be blocked: ask the master, b", []health.Reason{{Why: health.WhyNoLink, Servers: servers("c")}, {Why: health.WhyMayBlock, Servers: servers("b")}}},
		{"no link to b (refused); this server is not in sync", []health.Reason{{Why: health.WhyNoLink, Servers: servers("b"), Text: "refused"}, {Why: health.WhyNotInSync}}},
	} {
		if got := speaker.Reasons(x.list); got != x.want {
			t.Errorf("got  %s\nwant %s", got, x.want)
		}
	}
}

func TestAdviceEndsWithTheCommand(t *testing.T) {
	for _, x := range []struct {
		want string
		list []health.Advice
	}{
		{"", nil},
		{"start c; or, to continue without c: blockrepl volume member exclude vol0 c", []health.Advice{{Do: health.DoStart, Servers: servers("c")}, {Do: health.DoForget, Servers: servers("c")}}},
		{"start c; or, to continue without c, with one copy of the data: blockrepl volume member exclude vol0 c", []health.Advice{{Do: health.DoStart, Servers: servers("c")}, {Do: health.DoForget, Servers: servers("c"), Alone: true}}},
		{"start c; or, if c is off for good: blockrepl volume member exclude vol0 c", []health.Advice{{Do: health.DoStart, Servers: servers("c")}, {Do: health.DoForget, Servers: servers("c"), Off: servers("c")}}},
		{"start c; then check the disk of b and the network to it", []health.Advice{{Do: health.DoStart, Servers: servers("c")}, {Do: health.DoCheck, Then: true, Servers: servers("b")}}},
		{"to resync c: blockrepl volume member exclude vol0 c", []health.Advice{{Do: health.DoForget, Servers: servers("c"), Resync: true}}},
		{"to take c back now: blockrepl volume member exclude vol0 c --undo", []health.Advice{{Do: health.DoTakeBack, Servers: servers("c")}}},
		{"to continue without this server, on the master, b: blockrepl volume member exclude vol0 a; or repair the disk of this server, and restart it",
			[]health.Advice{{Do: health.DoForget, At: servers("b"), Servers: servers("a")}, {Do: health.DoRepairDisk, Servers: servers("a")}}},
		{"stop this server; then on b or c: blockrepl volume promote vol0", []health.Advice{{Do: health.DoStop}, {Do: health.DoPromote, Then: true, At: servers("b c")}}},
		{"repair or restart b; or switch b off; then blockrepl volume member exclude vol0 b",
			[]health.Advice{{Do: health.DoRestart, Servers: servers("b")}, {Do: health.DoSwitchOff, Servers: servers("b")}, {Do: health.DoForget, Then: true, Servers: servers("b")}}},
		{"see whether one is the master, on b or c: blockrepl status vol0; then start b and c, or repair the network; or, if b and c are off for good: blockrepl volume promote vol0",
			[]health.Advice{{Do: health.DoReach, Servers: servers("b c")}, {Do: health.DoPromote, Off: servers("b c")}}},
		{"to create the volume from the data in this image, which the other servers copy then: blockrepl volume init vol0 --as-is; or, to create the volume empty, and destroy what this image holds: blockrepl volume init vol0 --zero",
			[]health.Advice{{Do: health.DoInit, Flags: []string{"--as-is"}}, {Do: health.DoInit, Flags: []string{"--zero"}}}},
		{"restore the data directory and image of this server or b, both of the same moment; or, to continue without what was lost, on the server with the highest record number: blockrepl volume promote vol0",
			[]health.Advice{{Do: health.DoRestore, Servers: servers("a b")}, {Do: health.DoPromote, Highest: true, Loss: true}}},
		{"to continue without what was lost, on the one with the highest record number, b or c: blockrepl volume promote vol0", []health.Advice{{Do: health.DoPromote, Highest: true, Loss: true, At: servers("b c")}}},
		{"to continue without what was lost, on b: blockrepl volume promote vol0", []health.Advice{{Do: health.DoPromote, Highest: true, Loss: true, At: servers("b")}}},
		{"free some space on b, in the file system of /srv/b", []health.Advice{{Do: health.DoMakeSpace, Servers: servers("b"), Path: "/srv/b"}}},
		{"stop the clients of vol0 and compare both sides; then to keep the writes of this server and set those of b aside: blockrepl volume resolve vol0 --winner a; or, to keep the writes of b and set those of this server aside, on b: blockrepl volume resolve vol0 --winner b",
			health.Resolve(servers("a")[0], servers("b")[0])},
		{"to have the volume here too, on the master, b: blockrepl volume member add vol0 a; or remove the volume from this server's configuration, and restart this server",
			[]health.Advice{{Do: health.DoAddMember, At: servers("b"), Servers: servers("a")}, {Do: health.DoUnconfigure}}},
	} {
		if got := speaker.Advice(x.list); got != x.want {
			t.Errorf("got  %s\nwant %s", got, x.want)
		}
	}
}

// A command is typed at any server where this one passes it on: status names no other host then.
func TestAdviceNamesTheHostOfUnforwardedCommands(t *testing.T) {
	linked := speaker
	linked.Passes = func(id record.ServerID) bool { return id.String() != "b" }
	for _, x := range []struct {
		want string
		list []health.Advice
	}{
		{"to resync this server: blockrepl volume member exclude vol0 a", []health.Advice{{Do: health.DoForget, At: servers("c"), Servers: servers("a"), Resync: true}}},
		{"to resync this server, on the master, b: blockrepl volume member exclude vol0 a", []health.Advice{{Do: health.DoForget, At: servers("b"), Servers: servers("a"), Resync: true}}},
		{"blockrepl status vol0 --server c", []health.Advice{{Do: health.DoStatus, At: servers("c")}}},
		{"on b: blockrepl status vol0", []health.Advice{{Do: health.DoStatus, At: servers("b")}}},
		{"blockrepl volume promote vol0 --server c; or start b", []health.Advice{{Do: health.DoPromote, At: servers("b c d")}, {Do: health.DoStart, Servers: servers("b")}}},
		{"stop this server; then on b or c: blockrepl volume promote vol0", []health.Advice{{Do: health.DoStop}, {Do: health.DoPromote, Then: true, At: servers("b c")}}},
		{"to keep the writes of c and set those of this server aside: blockrepl volume resolve vol0 --winner c", []health.Advice{{Do: health.DoResolve, Servers: servers("c a")}}},
		{"to have the volume here too: blockrepl volume member add vol0 a --server c", []health.Advice{{Do: health.DoAddMember, At: servers("c"), Servers: servers("a")}}},
	} {
		if got := linked.Advice(x.list); got != x.want {
			t.Errorf("got  %s\nwant %s", got, x.want)
		}
	}
}

// A refusal includes its reasons, and still wraps the error that programs test for.
func TestRefusalGivesReasonAndAdvice(t *testing.T) {
	say := Speaker{Volume: "vol0"}
	for _, x := range []struct {
		want string
		err  error
		why  []health.Reason
	}{
		{"refused: 1 of 3 votes answer, 2 are needed; add --no-majority only if no other server leads, and nobody promotes c or another server that is out of sync; else two masters continue, and the writes of one are lost",
			replica.ErrNeedsFlag, []health.Reason{{Why: health.WhyVotes, Votes: health.Votes{Of: 3, Have: 1, Need: 2}}, {Why: health.WhyNeedsForce, Servers: servers("c")}}},
		{"refused: a is the master; promote another server first", replica.ErrRefused, []health.Reason{{Why: health.WhyIsMaster, Servers: servers("a")}}},
		{"timed out: the master, a, answers but has not handed over; if a still leads, stop it, or cut it off from the other servers and the clients; then type: blockrepl volume promote vol0 --old-master-dead",
			replica.ErrTimeout, []health.Reason{{Why: health.WhyNoHandover, Servers: servers("a")}, {Why: health.WhyIfItLeads, Servers: servers("a")}}},
		{"refused: only b can do that", &replica.ElsewhereError{Server: record.MustServerID("b")}, nil},
	} {
		if got := say.Refusal(&replica.Result{Err: x.err, Why: x.why}); !errors.Is(got, x.err) || got.Error() != x.want {
			t.Errorf("got  %v\nwant %s", got, x.want)
		}
	}
	if err := say.Refusal(&replica.Result{Why: []health.Reason{{Why: health.WhyBarred, Servers: servers("b")}}}); err != nil {
		t.Errorf("a success is reported as an error: %v", err)
	}
	for _, x := range []struct {
		want string
		why  []health.Reason
	}{
		{"b and c must not be promoted before they are in sync again", []health.Reason{{Why: health.WhyBarred, Servers: servers("b c")}}},
		{"c must not be promoted before it is in sync again", []health.Reason{{Why: health.WhyBarred, Servers: servers("c")}}},
		{"only a holds all of the data then; b must not be promoted before it is in sync again",
			[]health.Reason{{Why: health.WhyOneCopy, Servers: servers("a")}, {Why: health.WhyBarred, Servers: servers("b")}}},
		{"nothing changes; c is a witness", []health.Reason{{Why: health.WhyUnchanged}, {Why: health.WhyIsNow, Servers: servers("c"), Role: roster.Witness}}},
		{"c is removed from the volume", []health.Reason{{Why: health.WhyIsNow, Servers: servers("c")}}},
	} {
		if got := say.Reasons(x.why); got != x.want {
			t.Errorf("got  %s\nwant %s", got, x.want)
		}
	}
}

// The cluster status shows one server's messages on another.
func TestRemoteSentencesNeverSayThisServer(t *testing.T) {
	away := speaker
	away.Away = true
	for do, a := range health.Actions {
		if got := away.template(a.Sentence); strings.Contains(strings.ToLower(got), "this server") {
			t.Errorf("%s: %s", do, got)
		}
	}
	for why, text := range health.Sentences {
		if got := away.template(text); regexp.MustCompile(`(?i)\bhere\b|\bthis (server|witness|copy|asynchronous|host|one)\b`).MatchString(got) {
			t.Errorf("%s: %s", why, got)
		}
	}
}

// Internal details belong in the log and in Facts, not in sentences.
func TestSentencesUseTheOperatorsTerms(t *testing.T) {
	// In these a server contradicts itself, which is a mistake of the program; and the split brain has its own page.
	exempt := []health.Why{health.WhyBothContinued, health.WhyJoinAbove, health.WhyRecordEpoch, health.WhyRecordPrev}
	inner := regexp.MustCompile(`(?i)\b(incarnations?|epochs?|rosters?|sums?|generations?|uuids?)\b`)
	for why, text := range health.Sentences {
		if m := inner.FindString(text); m != "" && !slices.Contains(exempt, why) {
			t.Errorf("%s speaks of %s: %s", why, m, text)
		}
	}
	replaced := health.Fact(health.WhyDirReplaced, "52a1", "9b6b", 13001)
	if got, want := Detail(replaced), "its data directory was replaced"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	behind := health.Reason{Why: health.WhySilent, Servers: servers("b"), Cause: &replaced}
	if got, want := Facts(health.Reason{Why: health.WhyLinkClosed}, behind), "silent (dir-replaced 52a1 9b6b 13001)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAdviceDoesNotStartAServerWhoseLinkIsRefused(t *testing.T) {
	s := speaker
	s.Refused = func(id record.ServerID) bool { return id.String() == "c" }
	const repair = "repair the refused link to c (`blockrepl status` says how)"
	for ids, want := range map[string]string{"b": "start b", "c": repair, "b c": "start b, and " + repair} {
		if got := s.Advice([]health.Advice{{Do: health.DoStart, Servers: servers(ids)}}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestWhatOthersSaidIsNoTemplate(t *testing.T) {
	const text = "{at}{server} is {0}{because} here"
	away := speaker
	away.Away = true
	for _, r := range []health.Reason{health.Quote(text), health.Fact(health.WhyStops, text)} {
		if got := away.reason(&r); !strings.HasSuffix(got, text) {
			t.Errorf("got %s, want %s", got, text)
		}
	}
}

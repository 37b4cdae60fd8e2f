package explain

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// reasons maps each reason for a volume's state, or for a command's result, to its message template. {server} is the
// first of Reason.Servers, {servers} all of them, and {others} all but the first. {because} is the cause in
// parentheses, if there is one.
var reasons = map[health.Why]string{
	// Why this server cannot take part in the volume.
	health.WhyFailed:      "{at}{text}",
	health.WhySplit:       "this server and {server} each continued without the other",
	health.WhyKeptOff:     "{text} must wait on this server, because of earlier writes on the side of {server} in the split brain",
	health.WhyNotBelieved: "{at}{text}",
	health.WhyOnlyInSync:  "no other server is in sync",
	health.WhyAllLost:     "every other server in sync has lost data too",
	health.WhyEpochsFull:  "the master has restarted or changed {number} times since all servers were last in sync; few more can be recorded, so this server no longer leads by itself",
	health.WhyResyncing:   "this server's image is being resynced from the master; this server cannot be promoted until that ends",
	health.WhyRemoved:     "this server is no longer one of the volume's servers ({servers})",
	health.WhyDiskHangs:   "this server's journal has not finished an fsync for {time}; its last durable record number is {number}",

	// Why a volume has not been created yet.
	health.WhyExists:         "the volume exists on {server}",
	health.WhyMayExist:       "no link to {servers}, where the volume may exist",
	health.WhyNotMember:      "the volume exists on {server}, but this server is not one of its servers ({others})",
	health.WhyAwaitsMaster:   "the volume exists on {server}, but there is no link to its master, {others}, which is to copy it here",
	health.WhyConfigs:        "the configurations differ: {text}",
	health.WhyMissing:        "the volume is created when all its servers are connected; missing: {servers}",
	health.WhyCopyToCome:     "this server has never had the volume, which exists on {server}; the master will copy it here",
	health.WhyHasContent:     "the volume is not created by itself, since the image of {servers} may hold data",
	health.WhyPromisedOther:  "this server has left it to {server} to create the volume; was the order of the servers in the configuration changed?",
	health.WhyAwaitsCreation: "{server} has not created the volume yet",

	// Why a master's writes are blocked.
	health.WhyLacksRecord:    "writes are blocked: {server} needs record {number}, which this server can no longer read and no other server has",
	health.WhyMending:        "writes are blocked: {server} needs record {number}, which is damaged in this server's journal; the other servers are asked for it",
	health.WhyHandoverTarget: "this server is stopping, and {server} may already have taken over",
	health.WhyBecoming:       "this server is becoming the master",
	health.WhyAwaits:         "it waits for {servers}",
	health.WhyAwaitsDisk:     "this server waits for its own disk",
	health.WhyCutOff:         "no link to {servers}: writes are blocked here, and another server may be the master by now",
	health.WhyWaitsFor:       "writes are blocked, waiting for {server}: {peer}",
	health.WhyNoRoster:       "writes are blocked: {server} answers, but has not accepted a change of the in-sync set for {time}",
	health.WhyNoProgress:     "writes are blocked: {server} answers, but has stored nothing above record number {number} for {time}",
	health.WhyNotJoined:      "{server} has a link, but has not followed this master for {time}",
	health.WhyNoMajority:     "writes are blocked until a majority accepts a change of the in-sync set",
	health.WhyNoSpace:        "{server} has no space for more records{usage}",
	health.WhyImageHangs:     "writes are blocked: the image of {server} has taken nothing above record number {number} for {time}, and pending writes might fill it",

	// Why a candidate has not become the master yet.
	health.WhyForeign:  "it needs {server}, but {text}",
	health.WhyLostData: "this server needs {server}, which has lost data",
	health.WhyTail:     "this server waits for the records above number {number} from {server}",
	health.WhyTailLate: "this server waits for the records above number {number} from {server}, which has sent none for {time}",
	health.WhyLease:    "this server waits until the old master can serve no more reads",
	health.WhyVotes:    "{have} of {voters} votes answer, {need} are needed",

	// Why a serving volume is degraded.
	health.WhyWitnessDown: "the witness {server} does not answer{because}",
	health.WhyAsyncDown:   "the asynchronous copy {server} does not answer{because}",
	health.WhyOutOfSync:   "{servers} {are} not in sync{state}",
	health.WhyStopping:    "it is stopping",
	health.WhyForgotten:   "the server was excluded with `blockrepl volume member exclude`, and returns when it has kept up for {time}",
	health.WhyUnsteady:    "the server has left the in-sync set again and again, and returns when it has kept up for {time}",
	health.WhyJournalAt:   "its journal has reached record number {number} of {of}",
	health.WhyImageAt:     "its image has reached record number {number} of {of}",
	health.WhyShed:        "the records that the server lacks were deleted to free some space, so it will be resynced",
	health.WhySlowed:      "writes are slowed down until the server has caught up",
	health.WhySlow:        "{server} is slow: each write waits {wait} for it, and {least} for the others",

	// Why the volume is not healthy, as a slave sees it.
	health.WhyBehind:     "this server has reached record number {number} of {of}",
	health.WhyAsyncAt:    "this asynchronous copy has reached record number {number} of {of}",
	health.WhyNotYet:     "this server has reached record number {number}, and is not in sync yet",
	health.WhyNoLink:     "no link to {server}{because}",
	health.WhyMayBlock:   "writes may be blocked: ask the master, {server}",
	health.WhyMayLead:    "no link to {servers}, where the master may be",
	health.WhyNoMaster:   "no server is the master",
	health.WhyNotLeading: "{server} answers, but is not the master{because}",
	health.WhySilent:     "{server} does not answer{because}",
	health.WhyNotTaken:   "{server} is the master, but this server has not joined it yet{because}",
	health.WhyTakeover:   "a server in sync takes over by itself when a majority answers",
	health.WhyNoTakeover: "this server does not take over by itself",
	health.WhyNotInSync:  "this server is not in sync",
	health.WhyInSyncLost: "the servers that were in sync have lost their data",
	health.WhyNoWord:     "this witness hears nothing from {server}, the last master it knew",

	// Why a command is refused.
	health.WhyQuoted:        "{text}",
	health.WhyBlank:         "this server has never had the volume",
	health.WhyWitness:       "this server is a witness and holds no data; promote one of {servers}",
	health.WhyIsMaster:      "{server} is the master; promote another server first",
	health.WhyPromoting:     "another promotion is under way",
	health.WhyChanging:      "the in-sync set is just changing; try again",
	health.WhyHandsOver:     "the master is handing over to {server}; try again",
	health.WhyEnding:        "this server is ceasing to be the master, or has just ceased; look at the status, then try again",
	health.WhyNoMoreEpochs:  "the master has restarted or changed {number} times since all servers were last in sync, and no more can be recorded; copy the volume to a new one",
	health.WhyNotApplied:    "this server's image can never hold record {number}; promote another server",
	health.WhyNotElected:    "this server did not become the master",
	health.WhyNoHandover:    "the master, {server}, answers but has not handed over{because}",
	health.WhyStopFirst:     "{server} leads, and has writes that this server lacks; to give those writes up, stop {server} first",
	health.WhyIfItLeads:     "if {server} still leads, stop it, or cut it off from the other servers and the clients; then type: blockrepl volume promote {volume} --old-master-dead",
	health.WhyNoSplit:       "the volume has no split brain",
	health.WhyPartOfSide:    "this server may lack writes of its own side; keep one of {servers}",
	health.WhySideContinued: "the other servers of this side may have continued without this server: start them, or add --accept-loss to give up what only they hold",
	health.WhyNeedsForce:    "add --no-majority only if no other server leads, and nobody promotes {server} or another server that is out of sync; else two masters continue, and the writes of one are lost",
	health.WhyNotMemberOf:   "{server} is not one of the volume's servers ({others})",
	health.WhyIsOut:         "{server} is out of sync already; in sync: {others}",
	health.WhyMembersMax:    "a volume has at most {number} servers",
	health.WhyFewVoters:     "on_degraded = majority needs three servers that vote, and there would be {number}; add one first, which may be a witness, or choose another on_degraded",
	health.WhyOneCopy:       "only {server} holds all of the data then",
	health.WhyNeedsYes:      "a failure of its disk would lose the data; add --yes to accept that",
	health.WhyOtherVolume:   "{server} holds another volume called {volume}; if nobody needs that, stop {server} and type there: blockrepl journal remove DATA {volume}",
	health.WhyLedAlone:      "{server} has led this volume by itself; if nobody needs what was written there, stop {server} and type there: blockrepl journal remove DATA {volume}",
	health.WhyMayCreate:     "{server} may just be creating the volume; look at the status, then try again",

	// Facts that speak for or against promoting this server to master.
	health.WhyLeads:        "this server is the master already",
	health.WhyStepsDown:    "the master, {server}, answers, and steps down for this server",
	health.WhyMasterSilent: "the master, {server}, does not answer",
	health.WhyWasMaster:    "this server was the master",
	health.WhyVowed:        "this server was stopped while {server} was the master; since then {server} may have served reads without asking this server",
	health.WhyInSync:       "in sync: {servers}",
	health.WhyParted:       "split brain: {servers} each continued without the other",
	health.WhyMayContinue:  "with on_degraded = continue, another server may have continued without this server",
	health.WhyMayTakeOver:  "the others may have taken over by themselves",

	// Notes on a successful command.
	health.WhyBarred:    "{servers} must not be promoted before {they are} in sync again",
	health.WhyUnchanged: "nothing changes",
	health.WhyIsInSync:  "{server} is in sync",
	health.WhyNotSlowed: "writes are no longer slowed down for {server}",
	health.WhyIsNow:     "{server} is {role}",
	health.WhyWouldBe:   "{server} would be {role}",
	health.WhyAwaitsAll: "writes wait for {server} once it has the data",
}

// roles describes the member roles.
var roles = map[roster.Role]string{
	0:              "removed from the volume",
	roster.Copy:    "a copy",
	roster.Witness: "a witness",
	roster.Async:   "an asynchronous copy",
}

// Refusal returns a command's error with its reasons, or nil if it succeeded.
func (s Speaker) Refusal(res *replica.Result) error {
	if res.Err == nil || len(res.Why) == 0 {
		return res.Err
	}
	return fmt.Errorf("%w: %s", res.Err, s.Reasons(res.Why))
}

// Reasons formats the reasons for a volume's state as one line, separated by semicolons.
func (s Speaker) Reasons(list []health.Reason) string {
	parts := make([]string, len(list))
	for i := range list {
		parts[i] = s.reason(&list[i])
	}
	return strings.Join(parts, "; ")
}

func (s Speaker) reason(r *health.Reason) string {
	first := ""
	others := []record.ServerID(nil)
	are := "are"
	they := "they are"
	if len(r.Servers) > 0 {
		first = s.name(r.Servers[0])
		others = r.Servers[1:]
	}
	if len(r.Servers) == 1 {
		are = "is"
		they = "it is"
	}
	if text, ok := details[r.Why]; ok {
		return s.detail(s.template(text), r)
	}
	text := s.cause(r)
	return strings.NewReplacer(
		"{server}", first, "{servers}", s.list(r.Servers, "and"), "{others}", s.list(others, "and"), "{are}", are, "{they are}", they,
		"{volume}", s.Volume, "{role}", roles[r.Role],
		"{number}", fmt.Sprint(r.Seq), "{of}", fmt.Sprint(r.Of), "{time}", long(r.For),
		"{wait}", fine(r.For), "{least}", fine(r.Others),
		"{have}", fmt.Sprint(r.Votes.Have), "{voters}", fmt.Sprint(r.Votes.Of), "{need}", fmt.Sprint(r.Votes.Need),
		"{text}", text, "{because}", because(text), "{usage}", diskUsage(&r.Disk),
		"{peer}", peer(r.Peer, text), "{state}", state(r.Peer, text),
	).Replace(s.template(cmp.Or(reasons[r.Why], string(r.Why))))
}

func because(text string) string {
	if text == "" {
		return ""
	}
	return " (" + text + ")"
}

// diskUsage describes a disk's free and needed space, if known.
func diskUsage(d *wire.Disk) string {
	const mib = 1 << 20
	if d.Need == 0 {
		return ""
	}
	if d.Free == 0 { // The message also mentions quotas, because df may show free space although writes fail.
		return fmt.Sprintf(": %s is full, or refuses writes as under a quota", d.Path)
	}
	return fmt.Sprintf(": %d MiB are free in %s, %d MiB are needed", d.Free/mib, d.Path, (d.Need+mib-1)/mib)
}

// cause returns a reason's formatted Cause, or else its Text.
func (s Speaker) cause(r *health.Reason) string {
	if r.Cause == nil || r.Cause.Why == "" {
		return r.Text
	}
	return s.reason(r.Cause)
}

// peer describes a peer's state and the reason for it.
func peer(state health.PeerState, why string) string {
	switch state {
	case health.CatchUp:
		return "it is catching up" + because(why)
	case health.Resync:
		return "it is being resynced" + because(why)
	case health.Probe:
		return cmp.Or(why, "its journal is being compared")
	case health.Live:
		return cmp.Or(why, "it follows")
	}
	return cmp.Or(why, "it does not answer")
}

// state returns the suffix, such as ": it is catching up", for the message that a peer is not in sync. It returns "" if
// there is nothing to add.
func state(is health.PeerState, why string) string {
	if is == 0 || is == health.Live && why == "" {
		return ""
	}
	return ": " + peer(is, why)
}

// long formats a long duration, rounded: 10m, not 10m0s.
func long(d time.Duration) string {
	step := time.Second
	if d >= time.Hour {
		step = time.Minute
	}
	return units.Short(d.Round(step))
}

// fine formats a write latency, rounded to 0.1 ms below 10 ms, and to 1 ms otherwise.
func fine(d time.Duration) string {
	if d < 10*time.Millisecond {
		return d.Round(100 * time.Microsecond).String()
	}
	return d.Round(time.Millisecond).String()
}

package finding

import "github.com/blockrepl/blockrepl/blockrepl/client"

// The kinds. Their names are part of the API, and docs/watch/findings.md explains them. The first eight are named after the
// state of the volume that they explain.
const (
	SplitBrain          client.FindingKind = "split-brain"
	Unreachable         client.FindingKind = "unreachable"
	Failed              client.FindingKind = "failed"
	Suspended           client.FindingKind = "suspended"
	Diverged            client.FindingKind = "diverged"
	Degraded            client.FindingKind = "degraded"
	Resyncing           client.FindingKind = "resyncing"
	CatchingUp          client.FindingKind = "catching-up"
	OutOfSync           client.FindingKind = "out-of-sync"
	Disk                client.FindingKind = "disk"
	ImageUnavailable    client.FindingKind = "image-unavailable"
	NoSpace             client.FindingKind = "no-space"
	Rollback            client.FindingKind = "rollback"
	Damage              client.FindingKind = "damage"
	MissingSnapshot     client.FindingKind = "snapshot-missing"
	MissingFiles        client.FindingKind = "files-missing"
	NameConflict        client.FindingKind = "name-conflict"
	Replacement         client.FindingKind = "replacement"
	SlowServer          client.FindingKind = "slow-server"
	ClientClash         client.FindingKind = "client-clash"
	Unhealable          client.FindingKind = "unhealable"
	Note                client.FindingKind = "note"
	ServerDown          client.FindingKind = "server-down"
	ServerNotAsked      client.FindingKind = "server-not-asked"
	ServerEmpty         client.FindingKind = "server-empty"
	ServerTrouble       client.FindingKind = "server-trouble"
	BrokenLink          client.FindingKind = "link-broken"
	WrongClock          client.FindingKind = "clock-wrong"
	UnusableDisk        client.FindingKind = "disk-unusable"
	FullDisk            client.FindingKind = "disk-full"
	FillingDisk         client.FindingKind = "disk-filling"
	UpgradableDisks     client.FindingKind = "disk-upgrade"
	FoundImage          client.FindingKind = "image-found"
	FoundLog            client.FindingKind = "log-found"
	SnapshotsAtRisk     client.FindingKind = "snapshots-at-risk"
	FailingAudit        client.FindingKind = "audit-failing"
	Incomplete          client.FindingKind = "status-incomplete"
	UnservedShare       client.FindingKind = "share-unserved"
	ContestedShare      client.FindingKind = "share-address-conflict"
	OutdatedShare       client.FindingKind = "share-outdated"
	LoneGateway         client.FindingKind = "share-alone"
	FullShare           client.FindingKind = "share-full"
	FillingShare        client.FindingKind = "share-filling"
	ShareTrouble        client.FindingKind = "share-trouble"
	StoppedShare        client.FindingKind = "share-stopped"
	LateArchive         client.FindingKind = "archive-late"
	UnmetArchiveSetting client.FindingKind = "archive-setting-unmet"
	DifferentArchive    client.FindingKind = "archive-differs"
	Superseded          client.FindingKind = "superseded"
	LateStandby         client.FindingKind = "standby-late"
	MissingStandby      client.FindingKind = "standby-missing"
	FailingFollow       client.FindingKind = "follow-failing"
	UnsavedSettings     client.FindingKind = "settings-unsaved"
	UnfollowedSettings  client.FindingKind = "settings-unfollowed"
	ExpiredCertificate  client.FindingKind = "certificate-expired"
	DueCertificate      client.FindingKind = "certificate-due"
	ExpiringCertificate client.FindingKind = "certificate-expiring"
	OldClients          client.FindingKind = "clients-use-old-ca"
	OverQuota           client.FindingKind = "over-quota"
	IgnoredProjects     client.FindingKind = "projects-ignored"
	IgnoredShares       client.FindingKind = "shares-ignored"
)

// Description is what all findings of a kind have in common.
type Description struct {
	Kind         client.FindingKind
	Severity     client.Severity
	FollowsState bool   // the severity is that of the volume's state
	Summary      string // the phrase in the first line of a status; "" if that line counts or omits such findings
	General      bool   // the finding must not stop a script that waits for particular volumes
}

// Kinds describes all kinds, in the order in which a summary names them.
var Kinds = []Description{
	{Kind: SplitBrain, FollowsState: true},
	{Kind: Unreachable, FollowsState: true},
	{Kind: Failed, FollowsState: true},
	{Kind: Suspended, FollowsState: true},
	{Kind: Diverged, FollowsState: true},
	{Kind: Degraded, FollowsState: true},
	{Kind: Resyncing, FollowsState: true},
	{Kind: CatchingUp, FollowsState: true},
	{Kind: OutOfSync, FollowsState: true},
	{Kind: Disk, FollowsState: true},
	{Kind: ImageUnavailable, FollowsState: true},
	{Kind: NoSpace, FollowsState: true},
	{Kind: Rollback, FollowsState: true},
	{Kind: Damage, FollowsState: true},
	{Kind: MissingSnapshot, FollowsState: true},
	{Kind: MissingFiles, FollowsState: true},
	{Kind: NameConflict, FollowsState: true},
	{Kind: Replacement, FollowsState: true},
	{Kind: SlowServer, Severity: client.SeverityHint},
	{Kind: ClientClash, Severity: client.SeverityHint},
	{Kind: Unhealable, Severity: client.SeverityHint},
	{Kind: Note, Severity: client.SeverityHint},
	{Kind: ServerDown, Severity: client.SeverityNotice},
	{Kind: ServerNotAsked, Severity: client.SeverityNotice},
	{Kind: ServerEmpty, Severity: client.SeverityNotice},
	{Kind: ServerTrouble, Severity: client.SeverityNotice},
	{Kind: BrokenLink, Severity: client.SeverityNotice},
	{Kind: WrongClock, Severity: client.SeverityNotice},
	{Kind: UnusableDisk, Severity: client.SeverityNotice},
	{Kind: FullDisk, Severity: client.SeverityNotice},
	{Kind: FillingDisk, Severity: client.SeverityHint},
	{Kind: UpgradableDisks, Severity: client.SeverityHint},
	{Kind: FoundImage, Severity: client.SeverityNotice},
	{Kind: FoundLog, Severity: client.SeverityNotice},
	{Kind: SnapshotsAtRisk, Severity: client.SeverityNotice},
	{Kind: FailingAudit, Severity: client.SeverityNotice},
	{Kind: Incomplete, Severity: client.SeverityNotice},
	{Kind: UnservedShare, Severity: client.SeverityError, Summary: "a share is not served"},
	{Kind: ContestedShare, Severity: client.SeverityWarning, Summary: "another host has a share's address"},
	{Kind: OutdatedShare, Severity: client.SeverityNotice},
	{Kind: LoneGateway, Severity: client.SeverityHint},
	{Kind: FullShare, Severity: client.SeverityWarning, Summary: "a share is full"},
	{Kind: FillingShare, Severity: client.SeverityHint},
	{Kind: ShareTrouble, Severity: client.SeverityNotice},
	{Kind: StoppedShare, Severity: client.SeverityHint},
	{Kind: LateArchive, Severity: client.SeverityWarning, Summary: "the archive is late"},
	{Kind: UnmetArchiveSetting, Severity: client.SeverityWarning, Summary: "a server does not use the archive setting", General: true},
	{Kind: DifferentArchive, Severity: client.SeverityHint},
	{Kind: Superseded, Severity: client.SeverityError, Summary: "another cluster has taken over"},
	{Kind: LateStandby, Severity: client.SeverityWarning, Summary: "a standby is late"},
	{Kind: MissingStandby, Severity: client.SeverityWarning, Summary: "followed volumes lack a standby under their name"},
	{Kind: FailingFollow, Severity: client.SeverityNotice},
	{Kind: UnsavedSettings, Severity: client.SeverityNotice},
	{Kind: UnfollowedSettings, Severity: client.SeverityNotice},
	{Kind: ExpiredCertificate, Severity: client.SeverityError, Summary: "a certificate has ended"},
	{Kind: DueCertificate, Severity: client.SeverityWarning, Summary: "a certificate ends soon", General: true},
	{Kind: ExpiringCertificate, Severity: client.SeverityHint},
	{Kind: OldClients, Severity: client.SeverityHint},
	{Kind: OverQuota, Severity: client.SeverityWarning, Summary: "a project is over its quota", General: true},
	{Kind: IgnoredProjects, Severity: client.SeverityWarning, Summary: "a server ignores the projects", General: true},
	{Kind: IgnoredShares, Severity: client.SeverityWarning, Summary: "a server ignores the shares", General: true},
}

// Describe returns the description of a kind. It is zero for a kind of a later release, whose findings keep the severity
// that their server gave them.
func Describe(kind client.FindingKind) Description {
	for _, d := range Kinds {
		if d.Kind == kind {
			return d
		}
	}
	return Description{}
}

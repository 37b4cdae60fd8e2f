package finding

import "github.com/blockrepl/blockrepl/blockrepl/client"

// The kinds. Their names are part of the API, and docs/watch/findings.md explains them. The first eight are named after the
// state of the volume that they explain.
var (
	SplitBrain          = define(Description{Kind: "split-brain", FollowsState: true})
	Unreachable         = define(Description{Kind: "unreachable", FollowsState: true})
	Failed              = define(Description{Kind: "failed", FollowsState: true})
	Suspended           = define(Description{Kind: "suspended", FollowsState: true})
	Diverged            = define(Description{Kind: "diverged", FollowsState: true})
	Degraded            = define(Description{Kind: "degraded", FollowsState: true})
	Resyncing           = define(Description{Kind: "resyncing", FollowsState: true})
	CatchingUp          = define(Description{Kind: "catching-up", FollowsState: true})
	OutOfSync           = define(Description{Kind: "out-of-sync", FollowsState: true})
	Disk                = define(Description{Kind: "disk", FollowsState: true})
	ImageUnavailable    = define(Description{Kind: "image-unavailable", FollowsState: true})
	NoSpace             = define(Description{Kind: "no-space", FollowsState: true})
	Rollback            = define(Description{Kind: "rollback", FollowsState: true})
	Damage              = define(Description{Kind: "damage", FollowsState: true})
	MissingSnapshot     = define(Description{Kind: "snapshot-missing", FollowsState: true})
	MissingFiles        = define(Description{Kind: "files-missing", FollowsState: true})
	NameConflict        = define(Description{Kind: "name-conflict", FollowsState: true})
	Replacement         = define(Description{Kind: "replacement", FollowsState: true})
	ShutOut             = define(Description{Kind: "client-shut-out", Severity: client.SeverityError, Summary: "a client is shut out"})
	SlowServer          = define(Description{Kind: "slow-server", Severity: client.SeverityHint})
	Unhealable          = define(Description{Kind: "unhealable", Severity: client.SeverityHint, Label: "may not heal"})
	Note                = define(Description{Kind: "note", Severity: client.SeverityHint})
	ServerDown          = define(Description{Kind: "server-down", Severity: client.SeverityNotice})
	ServerNotAsked      = define(Description{Kind: "server-not-asked", Severity: client.SeverityNotice})
	ServerEmpty         = define(Description{Kind: "server-empty", Severity: client.SeverityNotice})
	ServerTrouble       = define(Description{Kind: "server-trouble", Severity: client.SeverityNotice})
	BrokenLink          = define(Description{Kind: "link-broken", Severity: client.SeverityNotice})
	UnfinishedUpgrade   = define(Description{Kind: "upgrade-unfinished", Severity: client.SeverityHint})
	WrongClock          = define(Description{Kind: "clock-wrong", Severity: client.SeverityNotice})
	FullLink            = define(Description{Kind: "link-full", Severity: client.SeverityHint})
	ShortOfCPU          = define(Description{Kind: "cpu-short", Severity: client.SeverityHint})
	UnusableDisk        = define(Description{Kind: "disk-unusable", Severity: client.SeverityNotice})
	FullDisk            = define(Description{Kind: "disk-full", Severity: client.SeverityNotice})
	FillingDisk         = define(Description{Kind: "disk-filling", Severity: client.SeverityHint})
	FoundImage          = define(Description{Kind: "image-found", Severity: client.SeverityNotice})
	FoundLog            = define(Description{Kind: "log-found", Severity: client.SeverityNotice})
	SnapshotsAtRisk     = define(Description{Kind: "snapshots-at-risk", Severity: client.SeverityNotice})
	FailingAudit        = define(Description{Kind: "audit-failing", Severity: client.SeverityNotice})
	Incomplete          = define(Description{Kind: "status-incomplete", Severity: client.SeverityNotice, Label: "volumes unknown"})
	UnservedShare       = define(Description{Kind: "share-unserved", Severity: client.SeverityError, Summary: "a share is not served", Label: "share not served"})
	ContestedShare      = define(Description{Kind: "share-address-conflict", Severity: client.SeverityWarning, Summary: "another host has a share's address", Label: "address conflict"})
	OutdatedShare       = define(Description{Kind: "share-outdated", Severity: client.SeverityNotice, Label: "share outdated"})
	LoneGateway         = define(Description{Kind: "share-alone", Severity: client.SeverityHint, Label: "one gateway"})
	FullShare           = define(Description{Kind: "share-full", Severity: client.SeverityWarning, Summary: "a share is full", Label: "share full"})
	FillingShare        = define(Description{Kind: "share-filling", Severity: client.SeverityHint, Label: "share nearly full"})
	ShareTrouble        = define(Description{Kind: "share-trouble", Severity: client.SeverityNotice, Label: "gateway warns"})
	StoppedShare        = define(Description{Kind: "share-stopped", Severity: client.SeverityHint, Label: "share stopped"})
	LateArchive         = define(Description{Kind: "archive-late", Severity: client.SeverityWarning, Summary: "the archive is late"})
	UnmetArchiveSetting = define(Description{Kind: "archive-setting-unmet", Severity: client.SeverityWarning, Summary: "a server does not use the archive setting", General: true, Label: "backups at risk"})
	DifferentArchive    = define(Description{Kind: "archive-differs", Severity: client.SeverityHint, Label: "archive differs"})
	Superseded          = define(Description{Kind: "superseded", Severity: client.SeverityError, Summary: "another cluster has taken over"})
	LateStandby         = define(Description{Kind: "standby-late", Severity: client.SeverityWarning, Summary: "a standby is late"})
	MissingStandby      = define(Description{Kind: "standby-missing", Severity: client.SeverityWarning, Summary: "followed volumes lack a standby under their name", Label: "no standby"})
	FailingFollow       = define(Description{Kind: "follow-failing", Severity: client.SeverityNotice})
	UnsavedSettings     = define(Description{Kind: "settings-unsaved", Severity: client.SeverityNotice})
	UnfollowedSettings  = define(Description{Kind: "settings-unfollowed", Severity: client.SeverityNotice})
	ExpiredCertificate  = define(Description{Kind: "certificate-expired", Severity: client.SeverityError, Summary: "a certificate has ended", Label: "certificate ended"})
	DueCertificate      = define(Description{Kind: "certificate-due", Severity: client.SeverityWarning, Summary: "a certificate ends soon", General: true, Label: "certificate ends"})
	ExpiringCertificate = define(Description{Kind: "certificate-expiring", Severity: client.SeverityHint, Label: "certificate ends"})
	OldClients          = define(Description{Kind: "clients-use-old-ca", Severity: client.SeverityHint, Label: "clients use the old CA"})
	OverQuota           = define(Description{Kind: "over-quota", Severity: client.SeverityWarning, Summary: "a project is over its quota", General: true, Label: "over quota"})
)

// Description is what all findings of a kind have in common.
type Description struct {
	Kind         client.FindingKind
	Severity     client.Severity
	FollowsState bool   // the severity is that of the volume's state
	Summary      string // the phrase in the first line of a status; "" if that line counts or omits such findings
	Label        string // the heading of a finding that has an entry of its own on the page
	General      bool   // the finding must not stop a script that waits for particular volumes
}

// Kinds describes all kinds in the order of their declaration, which is also that of a summary.
var Kinds []Description

func define(d Description) client.FindingKind {
	Kinds = append(Kinds, d)
	return d.Kind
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

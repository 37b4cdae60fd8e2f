package client

import (
	"regexp"
	"strings"
)

// Finding is something that a server has observed, and that the operator should know. The texts Reason and Next of a
// volume or a server are rendered from its findings.
type Finding struct {
	Kind     FindingKind `json:"kind"`             // classifies the finding for programs
	Subject  Subject     `json:"subject"`          // what the finding is about
	Severity Severity    `json:"severity"`         // how urgently it needs the operator
	Server   string      `json:"server,omitempty"` // the server whose copy of the volume the finding is about
	Disk     string      `json:"disk,omitempty"`   // the disk that the finding is about
	Local    bool        `json:"local,omitempty"`  // the finding concerns one server's own disks or clients
	Text     string      `json:"text"`             // what was observed; the wording may change
	Next     Advice      `json:"next,omitzero"`    // what to do about it
	// OnlyOn, for missing snapshots, lists the servers that have or may have the only content of one.
	OnlyOn []string `json:"only_on,omitempty"`
}

// FindingKind says what was found, such as "archive-late". docs/watch/findings.md lists the kinds. Later releases may add
// kinds.
type FindingKind string

// Subject is what a finding is about.
type Subject struct {
	Type  SubjectType `json:"type"`  // the kind of object that the names refer to
	Names []string    `json:"names"` // several, if they share the finding
}

// SubjectType says what the names of a Subject stand for.
type SubjectType string

// The types of subjects. A share goes by its volume.
const (
	SubjectCluster  SubjectType = "cluster"
	SubjectServer   SubjectType = "server"
	SubjectVolume   SubjectType = "volume"
	SubjectProject  SubjectType = "project"
	SubjectFollowed SubjectType = "followed-volume" // a volume of another cluster, whose archive this cluster follows
)

// Severity says how urgent a finding is. It decides the exit status of `blockrepl status`.
type Severity string

// The severities, from the mildest to the worst.
const (
	SeverityHint     Severity = "hint"     // nothing is broken
	SeverityNotice   Severity = "notice"   // something needs a look; a volume that it harms has a finding of its own
	SeverityWarning  Severity = "warning"  // the operator is needed, but no client is harmed yet
	SeverityError    Severity = "error"    // clients are harmed, or a volume is not healthy
	SeverityCritical Severity = "critical" // a volume is in split brain
)

// Advice is what the operator should do about a finding.
type Advice struct {
	// Text is the whole advice. It includes manual work, and says which steps are alternatives.
	Text  string       `json:"text"`
	Steps []AdviceStep `json:"steps,omitempty"` // the operations that Text advises, in its order
}

// String returns a.Text, so that a message can include advice with the verb %v.
func (a Advice) String() string { return a.Text }

// AdviceStep is an operation with its arguments.
type AdviceStep struct {
	Operation string   `json:"operation"`           // the command's name, such as "volume promote"
	Arguments []string `json:"arguments,omitempty"` // its arguments and flags, without a shell's quotes
	// If is a fact that no server can verify. The operator asserts it by running the step.
	If string `json:"if,omitempty"`
	// On lists servers, one of which must get the command.
	On []string `json:"on,omitempty"`
	// Placeholders lists the words in Arguments that the operator must replace, such as NAME.
	Placeholders []string `json:"placeholders,omitempty"`
}

var plainArgument = regexp.MustCompile(`^[\w@%+=:,./~-]+$`)

// String returns the step as a line for a shell.
func (s AdviceStep) String() string {
	words := []string{"blockrepl", s.Operation}
	for _, word := range s.Arguments {
		if !plainArgument.MatchString(word) {
			word = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

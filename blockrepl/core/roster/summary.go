package roster

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Summary returns the payload of an epoch or members record, as `journal show` displays it. keptOut lists the
// responsive servers that the operator excluded. Only that list is ever read back, because all other decisions use the
// roster itself.
func (r *Roster) Summary(size int64, keptOut []record.ServerID) []byte {
	b := fmt.Appendf(nil, `{"number":%d,"epoch":%q,"master":%q,"in_sync":%q,"members":%q,"size":%d,"forced":%t`,
		r.Number, r.Epoch, r.Master(), Names(IDs(r.InSync)), Names(r.MemberIDs()), size, len(r.Forks) > 0)
	if len(keptOut) > 0 {
		b = fmt.Appendf(b, `,"held":%q`, Names(keptOut))
	}
	return append(b, '}')
}

// WithAcceptedImage adds to the Summary of an epoch record that the operator has accepted the master's image as it is.
// The earlier records then no longer describe the volume's content.
func WithAcceptedImage(summary []byte) []byte {
	return slices.Concat(summary[:len(summary)-1], []byte(`,"accepted_image":true}`))
}

// AcceptsImage reports whether r is an epoch record with the payload of WithAcceptedImage.
func AcceptsImage(r *record.Record) bool {
	if r.Kind != record.KindEpoch {
		return false
	}
	var summary struct {
		Accepted bool `json:"accepted_image"`
	}
	payload, err := r.Payload(nil)
	return err == nil && json.Unmarshal(payload, &summary) == nil && summary.Accepted
}

// KeptOut parses the keptOut list of a Summary, truncated to most servers. It returns false for a payload in
// an unknown format.
func KeptOut(payload []byte, most int) (list []record.ServerID, ok bool) {
	var summary struct{ Held string }
	if json.Unmarshal(payload, &summary) != nil {
		return nil, false
	}
	for _, word := range strings.Fields(summary.Held) {
		if id, err := record.ParseServerID(word); err == nil && len(list) < most {
			list = append(list, id)
		}
	}
	return list, true
}

// Strings returns server IDs as text. The result is never nil, so JSON shows an empty list as [].
func Strings(list []record.ServerID) []string {
	words := make([]string, len(list))
	for i, id := range list {
		words[i] = id.String()
	}
	return words
}

// Names joins server IDs with spaces.
func Names(list []record.ServerID) string { return strings.Join(Strings(list), " ") }

// Listed names servers for a message, as "a, b, c".
func Listed(list []record.ServerID) string {
	return strings.ReplaceAll(Names(slices.SortedFunc(slices.Values(list), record.ServerID.Compare)), " ", ", ")
}

// Without returns a copy of list that lacks the others.
func Without(list []record.ServerID, others ...record.ServerID) []record.ServerID {
	return slices.DeleteFunc(slices.Clone(list), func(id record.ServerID) bool { return slices.Contains(others, id) })
}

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

// Facts returns the raw details that the sentences omit, such as epochs and incarnations, for programs and
// for debugging. It returns "" if there are none.
func Facts(list ...health.Reason) string {
	var parts []string
	for i := range list {
		for r := &list[i]; r != nil; r = r.Cause {
			if len(r.About) > 0 {
				parts = append(parts, list[i].String())
				break
			}
		}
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
	text := s.cause(r)
	return strings.NewReplacer(append(about(r),
		"{server}", first, "{servers}", s.list(r.Servers, "and"), "{others}", s.list(others, "and"), "{are}", are, "{they are}", they,
		"{volume}", s.Volume, "{role}", roles[r.Role],
		"{number}", fmt.Sprint(r.Seq), "{of}", fmt.Sprint(r.Of), "{time}", long(r.For),
		"{wait}", fine(r.For), "{least}", fine(r.Others),
		"{have}", fmt.Sprint(r.Votes.Have), "{voters}", fmt.Sprint(r.Votes.Of), "{need}", fmt.Sprint(r.Votes.Need),
		"{text}", text, "{because}", because(text), "{usage}", diskUsage(&r.Disk),
		"{peer}", peer(r.Peer, text), "{state}", state(r.Peer, text),
	)...).Replace(s.template(health.Sentences[r.Why]))
}

// about returns the placeholders {0}, {1} and so on, each followed by its value.
func about(r *health.Reason) (words []string) {
	for i, a := range r.About {
		if ids, ok := a.([]record.ServerID); ok {
			a = roster.Names(ids)
		}
		if d, ok := a.(time.Duration); ok && d >= time.Second {
			a = long(d)
		}
		words = append(words, fmt.Sprintf("{%d}", i), fmt.Sprint(a))
	}
	return words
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

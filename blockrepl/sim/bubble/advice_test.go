package bubble

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The operator of a fleet reads `next:` as text, and obeys it literally.

// adviceAfter is how long an advice must stand until the operator acts.
const adviceAfter = 8 * time.Second

const (
	goneForGood = "if it is gone for good"
	// orphaned is the condition on which the former copy of a removed volume does not expire.
	orphaned = "if its servers have lost their data"
)

var (
	commandInAdvice = regexp.MustCompile("blockrepl ([a-z][^`;,()]*)")
	placeInAdvice   = regexp.MustCompile(`\bon ([a-j])\b|in sync \(([a-j])\b`)
	restartInAdvice = regexp.MustCompile(`restart ([a-j])\b|of ([a-j]), and restart it|restart this server`)
	placeholder     = regexp.MustCompile(`\b[A-Z]{2,}\b`)
	// onlyLooks matches the commands that change nothing.
	onlyLooks = regexp.MustCompile(`^(status|events|jobs|\w+ (list|show|status))\b|--dry-run|--help`)
	// warning matches a command that the advice only warns of.
	warning = regexp.MustCompile("\\(`[^`]*` would destroy[^)]*\\)")
	// beyondRepair matches the first alternative for a server that still blocks writes in a calm, which has repaired
	// all that can be.
	beyondRepair = regexp.MustCompile(`^repair or restart [a-j]; or, to continue without [a-j][^:]*: `)
	// assertion matches the flags that assert that a server is off. No advice has them: the command asks for them.
	assertion = regexp.MustCompile(`--old-master-dead|--no-majority`)
	// emptied matches the condition that a server's data will not come back, which is true of every emptied one.
	emptied = regexp.MustCompile(`if the earlier data of [a-j] is gone for good`)
	// harmless matches the purposes that every operator has: the policy suspend leaves these steps to a person.
	harmless = regexp.MustCompile(`^(or, )?to (take over|resync)`)
	// conditional matches a clause that asks for the operator's judgement. A fleet never loses data, so the only
	// condition that can be true is that a server is gone.
	conditional = regexp.MustCompile(`\b(if|once|unless)\b|^(or,? )?to |give .* up|copy what is|stop this server|switch \w+ off`)
)

// deed is a command, or the restart of a server.
type deed struct {
	at   string // "" for any server
	line string // "" for a restart
}

// deeds returns the first alternative of an advice that the operator can carry out. gone says whether the server that
// the advice is about will never return.
func deeds(advice string, gone bool) (list []deed) {
	applies := true
	for _, clause := range strings.Split(beyondRepair.ReplaceAllString(warning.ReplaceAllString(advice, ""), ""), "; ") {
		if !strings.HasPrefix(clause, "then") {
			if len(list) > 0 {
				break
			}
			applies = true
		}
		if conditional.MatchString(harmless.ReplaceAllString(clause, "")) {
			applies = gone && strings.Contains(clause, "gone for good")
		}
		command, restart := commandInAdvice.FindStringSubmatch(clause), restartInAdvice.FindStringSubmatch(clause)
		switch {
		case !applies:
		case command != nil && placeholder.MatchString(command[1]):
			applies = false
		case command != nil && !onlyLooks.MatchString(command[1]):
			d := deed{line: strings.TrimSpace(command[1])}
			if place := placeInAdvice.FindStringSubmatch(clause); place != nil {
				d.at = place[1] + place[2]
			}
			list = append(list, d)
		case restart != nil:
			list = append(list, deed{at: restart[1] + restart[2]})
		}
	}
	return list
}

// advised returns what a status advises, by the text of the advice.
func (t *trial) advised(status *client.ClusterStatus) (texts []string, byText map[string][]deed) {
	byText = map[string][]deed{}
	add := func(advice string, gone bool) {
		if list := deeds(advice, gone); len(list) > 0 {
			texts, byText[advice] = append(texts, advice), list
		}
	}
	for _, s := range status.Servers {
		add(strings.ReplaceAll(s.Next, orphaned, goneForGood), t.lost != nil && s.Server == t.lost.name || t.everWiped && strings.Contains(s.Next, orphaned))
	}
	for _, v := range status.ClusterVolumes {
		if v.State == client.StateHealthy {
			continue
		}
		add(t.knowing(v.Next), t.lost != nil || emptied.MatchString(v.Next))
		if v.Move != nil {
			add(v.Move.Next, false)
		}
	}
	return texts, byText
}

// knowing rewords the conditions that the loss of a server or of its data fulfils.
func (t *trial) knowing(advice string) string {
	if first, rest, _ := strings.Cut(advice, "; or, "); t.everWiped && strings.HasPrefix(first, "repair or restart") && emptied.MatchString(rest) {
		advice = rest // no restart brings a replaced disk back
	}
	advice = emptied.ReplaceAllString(advice, goneForGood)
	if t.lost == nil {
		return advice
	}
	return regexp.MustCompile(`if `+t.lost.name+` is off for good|to continue without `+t.lost.name+`\b`).ReplaceAllString(advice, goneForGood)
}

// obey follows one advice that has stood for a while. In a calm it must not be refused.
func (t *trial) obey(status *client.ClusterStatus) {
	texts, byText := t.advised(status)
	since := map[string]time.Time{}
	for _, text := range texts {
		since[text] = t.advice[text]
		if since[text].IsZero() {
			since[text] = time.Now()
		}
	}
	t.advice = since
	i := slices.IndexFunc(texts, func(text string) bool { return time.Since(since[text]) >= adviceAfter })
	if i < 0 {
		return
	}
	delete(since, texts[i])
	if line, a := t.follow(texts[i], byText[texts[i]]); line != "" {
		time.Sleep(peerTimeout)
		if now, ok := t.poll(); ok {
			if still, _ := t.advised(now); slices.Contains(still, texts[i]) {
				t.errorf("the advice is refused: %s\n$ %s\n%s", texts[i], line, a.stderr)
			}
		}
	}
}

// obeyOnce follows the first advice at once, while faults go on.
func (t *trial) obeyOnce() {
	t.awaitOrders()
	status, _ := t.poll()
	if texts, byText := t.advised(status); len(texts) > 0 {
		t.vigil()
		t.quiet = false
		t.judged.Store(false)
		t.follow(texts[0], byText[texts[0]])
	}
}

// follow carries out an advice, and returns the command that was refused, if any.
func (t *trial) follow(text string, list []deed) (string, answer) {
	t.tracef("the operator reads: %s", text)
	for _, d := range list {
		m := t.desk()
		if t.has(d.at) {
			m = t.host(d.at)
		}
		if d.line == "" {
			if free := t.own(m, len(t.machines)); free != nil {
				t.revive(m)
				free()
			}
			continue
		}
		t.expectAdvised(d.line)
		a, result := t.typeLine(m, d.line, fleetSettleMax)
		if flag := assertion.FindString(a.stderr + a.stdout); result == refused && flag != "" && strings.Contains(text, goneForGood) && strings.HasPrefix(d.line, "volume") {
			a, result = t.typeLine(m, d.line+" "+flag, fleetSettleMax)
		}
		t.met.count("advice", string(result))
		if result == refused && !exBlockedDrain.when(a.hasMoves()) {
			return d.line, a
		}
		if next := a.failure().Next; result == unknown && strings.HasPrefix(next, "set the old copy aside") { // the rest needs another round
			return t.follow(next, deeds(next, false))
		}
	}
	return "", answer{}
}

// expectAdvised tells the ledger what an advised command may change.
func (t *trial) expectAdvised(line string) {
	t.guard.Lock()
	defer t.guard.Unlock()
	words := strings.Fields(line)
	if i := slices.Index(words, "drain"); i >= 0 {
		t.drainOf(words[i+1]).change(present)(unknown)
	}
	if i := slices.Index(words, "undrain"); i >= 0 {
		t.drainOf(words[i+1]).change(absent)(unknown)
	}
	for _, v := range t.ledgers {
		if slices.ContainsFunc(words, v.name.may) {
			v.promoted = true
			if slices.Contains(words, "member") {
				v.fewest, v.most = v.fewest-1, v.most+1
			}
		}
	}
}

func TestOperatorReadsAdvice(t *testing.T) {
	const lost = "start c; if it is gone for good: blockrepl server heal c --all-volumes; then: blockrepl server retire c"
	for _, c := range []struct {
		advice string
		gone   bool
		want   []deed
	}{
		{lost, false, nil},
		{lost, true, []deed{{"", "server heal c --all-volumes"}, {"", "server retire c"}}},
		{"on b: blockrepl volume promote v; or blockrepl volume member exclude v a", false, []deed{{"b", "volume promote v"}}},
		{"to take over on a: blockrepl volume promote v", false, []deed{{"a", "volume promote v"}}},
		{"make it healthy (`blockrepl volume remove v~1 --copy d --accept-loss` would destroy the data)", false, nil},
		{"repair the disk of b, and restart it", false, []deed{{"b", ""}}},
		{"blockrepl volume member add v SERVER; then blockrepl volume member remove v a", false, nil},
		{"see `blockrepl status v`; to accept the loss: blockrepl snapshot remove v@s", false, nil},
	} {
		if got := deeds(c.advice, c.gone); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.advice, got, c.want)
		}
	}
}

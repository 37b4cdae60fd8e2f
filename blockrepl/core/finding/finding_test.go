package finding

import (
	"cmp"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestStepNamesItsFactAndItsPlaceholders(t *testing.T) {
	got := If("c is lost", Run("server invite", "c", "ADDRESS"))
	want := client.Advice{Text: "if c is lost: blockrepl server invite c ADDRESS",
		Steps: []client.AdviceStep{{Operation: "server invite", Arguments: []string{"c", "ADDRESS"}, If: "c is lost", Placeholders: []string{"ADDRESS"}}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v", got)
	}
}

func TestServerShowsTheAdviceOfAllItsFindingsOnce(t *testing.T) {
	s := client.ServerStatus{Server: "a", Answers: true}
	AddToServer(&s, New(FullDisk, "one", Manual("mend it")), New(FullDisk, "two", Manual("mend it")))
	AddToServer(&s, New(WrongClock, "three", Manual("set it")), New(BrokenLink, "four", None))
	if s.Reason != "one; two; three; four" || s.Next != "mend it; set it" || len(s.Findings) != 4 {
		t.Errorf("got %+v", s)
	}
}

func TestSeverityFollowsTheStateOnlyForItsCauses(t *testing.T) {
	l := List{New(Damage, "", None), New(LateArchive, "", None), {Kind: "of-a-later-release", Severity: client.SeverityNotice}}
	for state, want := range map[client.VolumeState]string{
		client.StateHealthy: "hint warning notice", client.StateDegraded: "error warning notice", client.StateSplitBrain: "critical warning notice",
	} {
		l = l.AboutVolume("db", state)
		if got := fmt.Sprintf("%s %s %s", l[0].Severity, l[1].Severity, l[2].Severity); got != want {
			t.Errorf("%s: got %s, want %s", state, got, want)
		}
	}
}

func TestEveryKindIsInTheManualAndHasAnAlert(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile("../../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	manual, rules := read("docs/watch/findings.md"), read("deploy/grafana/alerts.yaml")
	kinds := func(pattern string) (list []string) {
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(rules, -1) {
			list = append(list, strings.Split(m[1], "|")...)
		}
		return list
	}
	// Prometheus sees by itself that a server is down.
	specific := append(kinds(`finding\{kind=~?"(.*?)"`), string(ServerDown), string(Incomplete))
	notGeneral := kinds(`kind!~"(.*?)"`)
	for _, d := range Kinds {
		row := regexp.MustCompile(fmt.Sprintf("(?m)^\\| `%s` \\| %s \\|.*\\| (\\w*) \\|$", d.Kind, cmp.Or(d.Severity, "by state"))).FindStringSubmatch(manual)
		switch {
		case row == nil:
			t.Errorf("the manual lacks %s with its severity", d.Kind)
		case row[1] == "" && (d.Severity == client.SeverityHint || d.Kind == ServerNotAsked): // links without TLS are a choice
		case !strings.Contains(rules, "- alert: Blockrepl"+row[1]+"\n"),
			row[1] == "Finding" && (d.Severity == client.SeverityHint || slices.Contains(notGeneral, string(d.Kind))),
			d.Severity != client.SeverityHint && (row[1] == "Finding") == slices.Contains(specific, string(d.Kind)):
			t.Errorf("%s does not raise the alert %q", d.Kind, row[1])
		}
	}
}

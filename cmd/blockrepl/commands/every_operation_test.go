package commands

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"html"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

// TestEveryOperationIsTheSameEveryWay performs the rows of every_operation_rows_test.go in one cluster for each way. Each
// way must change the same facts as the bare request, be refused alike, and leave the same entries in the audit trail.
func TestEveryOperationIsTheSameEveryWay(t *testing.T) {
	t.Run("daemon", compareDaemonRows)
	for i, group := range operationGroups {
		t.Run(group.name, func(t *testing.T) {
			if testing.Short() && i > 0 {
				t.Skip("each group starts several clusters")
			}
			t.Parallel()
			want := group.perform(t, byRequest)
			for _, w := range []way{byTerminal, byPage} {
				if !slices.ContainsFunc(group.rows, w.offers) {
					continue
				}
				for i, got := range group.perform(t, w) {
					if row := group.rows[i]; w.offers(row) && i < len(want) {
						for _, difference := range got.differencesFrom(want[i]) {
							t.Errorf("the %s `%s`\ndiffers from `%s`\nin %s", w.name, w.input(row), row.request, difference)
						}
					}
				}
			}
		})
	}
}

func TestEveryOperationHasARow(t *testing.T) {
	succeeds := map[string]bool{} // patterns, and the first parameters of forms
	for _, group := range operationGroups {
		for _, row := range group.rows {
			if row.refusal != "" {
				continue
			}
			form, _, _ := strings.Cut(row.form, "&")
			succeeds[form] = true
			succeeds[declarationOf(t, bareRequest(t, row.request)).Pattern] = true
		}
	}
	for _, row := range daemonRows {
		succeeds[row.pattern] = succeeds[row.pattern] || row.refusal == ""
	}
	for _, rt := range declaredRoutes() {
		if rt.Changes && !succeeds[rt.Pattern] {
			t.Errorf("%s (%s) has no row that succeeds: add one to operationGroups", rt.Name, rt.Pattern)
		}
	}
	forms := regexp.MustCompile(`"([a-z-]+)": \{\s+Verb:`).FindAllStringSubmatch(readDoc(t, "blockrepl/front/admin/web/form.go"), -1)
	if len(forms) == 0 {
		t.Error("the page's table of forms has moved")
	}
	for _, m := range forms {
		if !succeeds["do="+m[1]] {
			t.Errorf("the form %s has no row that succeeds: add one to operationGroups", m[1])
		}
	}
}

// way is one way to ask for an operation.
type way struct {
	name  string
	input func(operationRow) string
	ask   func(x *examiner, input string) effect
}

var (
	byRequest  = way{"request", func(r operationRow) string { return r.request }, (*examiner).sendRequest}
	byTerminal = way{"terminal", func(r operationRow) string { return r.line }, (*examiner).typeLine}
	byPage     = way{"page", func(r operationRow) string { return r.form }, (*examiner).submitForm}
)

func (w way) offers(row operationRow) bool { return w.input(row) != "" }

// effect is what came of one row.
type effect struct {
	failure   *client.CommandError
	wordsOnly bool // the page shows no code and no cause
	previewed bool // the page's dry run was refused, and dry runs are not audited

	changes map[string]string // the new values of facts
	entries []client.AuditEntry
}

// perform returns the effects of the rows in a new cluster. It sends the request of each row that w does not offer.
func (g operationGroup) perform(t *testing.T, w way) (effects []effect) {
	t.Run(w.name, func(t *testing.T) {
		g.scene.play(t, func(o operator) {
			o.FakeGateways()
			ob := &observer{examiner: newExaminer(o, new(endings))}
			ob.observe()
			for _, row := range g.rows {
				if w.offers(row) {
					effects = append(effects, ob.perform(row, w))
				} else {
					effects = append(effects, ob.perform(row, byRequest))
				}
			}
		})
	})
	return effects
}

func (ob *observer) perform(row operationRow, w way) effect {
	if row.before != nil {
		row.before(ob.operator)
		ob.settle()
		ob.observe()
	}
	e := w.ask(ob.examiner, ob.expand(w.input(row)))
	if row.slow {
		ob.settle()
	}
	e.changes, e.entries = ob.observe()
	if problem := row.check(e); problem != "" {
		ob.T.Errorf("`%s` %s", w.input(row), problem)
	}
	if row.anywhere {
		maps.DeleteFunc(e.changes, func(fact, _ string) bool { return strings.HasPrefix(fact, placementFact) })
	}
	return e
}

// check returns how an effect contradicts its row, or "". Without it, all ways could agree by doing nothing.
func (row operationRow) check(e effect) string {
	outcome := client.OutcomeDone
	if row.refusal != "" {
		outcome = client.OutcomeRefused
	}
	switch {
	case row.refusal == "" && e.failure != nil:
		return fmt.Sprintf("fails: %v", e.failure)
	case row.refusal == "" && len(e.changes) == 0 && !row.unseen:
		return "succeeds, but changes no fact"
	case row.refusal != "" && e.failure == nil:
		return fmt.Sprintf("succeeds, want the refusal %q", row.refusal)
	case row.refusal != "" && !e.wordsOnly && client.CauseOf(e.failure) != row.refusal:
		return fmt.Sprintf("has the cause %q, want %q: %v", client.CauseOf(e.failure), row.refusal, e.failure)
	case row.refusal != "" && len(e.changes) > 0:
		return fmt.Sprintf("is refused, but changes %q", e.changes)
	case e.previewed != (len(e.entries) == 0),
		slices.ContainsFunc(e.entries, func(entry client.AuditEntry) bool { return entry.Outcome != outcome }):
		return fmt.Sprintf("leaves the audit entries %q (refusal: %q, in the preview: %t)", entryTexts(e.entries), row.refusal, e.previewed)
	}
	return ""
}

func (e effect) differencesFrom(want effect) (list []string) {
	differ := func(what string, got, want any) {
		list = append(list, fmt.Sprintf("%s:\n got %q\nwant %q", what, got, want))
	}
	for _, fact := range slices.Sorted(maps.Keys(changedFacts(want.changes, e.changes))) {
		differ("the fact `"+fact+"`", cmp.Or(e.changes[fact], "(unchanged)"), cmp.Or(want.changes[fact], "(unchanged)"))
	}
	if e.failure != nil && want.failure != nil {
		if !e.wordsOnly && e.failure.Code != want.failure.Code {
			differ("the refusal's code", e.failure.Code, want.failure.Code)
		}
		got, text := e.failure.Error(), want.failure.Text
		if e.wordsOnly { // the page names its own fields in the advice that follows the cause, and gives sizes a unit
			text, _, _ = strings.Cut(strings.ReplaceAll(text, "2097152 bytes", "2 MiB"), "; ")
		}
		if !strings.Contains(withoutChance(got), withoutChance(text)) {
			differ("the refusal's text", got, text)
		}
	}
	if got, want := entryTexts(e.entries), entryTexts(want.entries); !e.previewed && !slices.Equal(got, want) {
		differ("the audit trail", got, want)
	}
	return list
}

// incidentalArguments may differ between the ways. Three tie a command to the dry run before it, and one lets a PATCH
// create the archive setting.
var incidentalArguments = []string{"at_seq", "to_seq", "version", "missing_ok"}

func entryTexts(entries []client.AuditEntry) (texts []string) {
	for _, e := range entries {
		e.Args = maps.Clone(e.Args)
		maps.DeleteFunc(e.Args, func(name, _ string) bool { return slices.Contains(incidentalArguments, name) })
		texts = append(texts, withoutChance(fmt.Sprintf("%s at %s, project=%s: %s: %s %s", e.Actor.Name, e.Server, e.Project, wording.AuditSummary(e), e.Outcome, e.Code)))
	}
	return texts
}

func (x *examiner) typeLine(line string) (e effect) {
	got := x.typed(line + " --json")
	if got.status != 0 {
		e.failure = new(client.CommandError)
		if err := json.Unmarshal(finalJSON([]byte(got.stderr)), e.failure); err != nil {
			e.failure.Text = got.String()
		}
	}
	return e
}

// finalJSON returns a text that is one JSON value, or else its last line.
func finalJSON(text []byte) []byte {
	if json.Valid(text) {
		return text
	}
	text = bytes.TrimSpace(text)
	return text[bytes.LastIndexByte(text, '\n')+1:]
}

var declaredRoutes = sync.OnceValue(func() []operation.Route { return admin.Routes(plugs.All()...) })

// declarationOf returns the changing route that serves r.
func declarationOf(t *testing.T, r *http.Request) *operation.Route {
	router := http.NewServeMux()
	routes := map[string]*operation.Route{}
	for _, rt := range declaredRoutes() {
		if rt.Changes {
			router.Handle(rt.Pattern, http.NotFoundHandler())
			routes[rt.Pattern] = &rt
		}
	}
	_, pattern := router.Handler(r)
	if routes[pattern] == nil {
		_, pattern = router.Handler(httptest.NewRequest(r.Method, namedServer.ReplaceAllString(r.URL.Path, "/v1"), nil))
	}
	if routes[pattern] == nil {
		t.Fatalf("%s %s is no changing route", r.Method, r.URL)
	}
	return routes[pattern]
}

// bareRequest parses "METHOD PATH [BODY]".
func bareRequest(t *testing.T, text string) *http.Request {
	words := append(strings.SplitN(text, " ", 3), "")
	r := httptest.NewRequestWithContext(t.Context(), words[0], "http://localhost"+words[1], strings.NewReader(words[2]))
	r.Header.Set("Content-Type", "application/json")
	return r
}

func (x *examiner) exchange(r *http.Request) (status int, location string, body []byte) {
	resp, err := x.RoundTrip(r)
	x.Must(nil, err)
	defer resp.Body.Close()
	body, _ = io.ReadAll(resp.Body) // it is in memory
	return resp.StatusCode, resp.Header.Get("Location"), body
}

func (x *examiner) sendRequest(text string) effect {
	r := bareRequest(x.T, text)
	route := declarationOf(x.T, r)
	var e effect
	status, _, body := x.exchange(r)
	var err error
	if status == http.StatusOK {
		report := reflect.New(route.Answer)
		err = json.Unmarshal(finalJSON(body), report.Interface())
		if restore, ok := report.Interface().(*client.RestoreUpdate); ok { // a stream fails in its last line
			e.failure = restore.Failure
		}
		if failure := operation.FailureIn(report.Elem().Interface(), false); failure != nil {
			x.T.Errorf("`%s` answers a failure with status 200: %v", text, failure)
		}
	} else {
		err = json.Unmarshal(body, &e.failure)
	}
	if err != nil {
		x.T.Fatalf("`%s` is answered with %d %.500s: %v", text, status, body, err)
	}
	return e
}

var (
	pageFailure  = regexp.MustCompile(`(?s)<p class="note failed"[^>]*>(.*?)</p>`)
	pageQuestion = regexp.MustCompile(`Type (\S+) to confirm`)
	pageMarkup   = regexp.MustCompile(`(?s)<button.*?</button>|<[^>]*>`)
)

// submitForm previews a form, confirms it, and reloads the page until the command has ended.
func (x *examiner) submitForm(form string) effect {
	query, page := x.browse(http.MethodPost, "", form)
	e := effect{wordsOnly: true, previewed: !strings.Contains(page, `id="run"`)}
	if !e.previewed {
		confirmation := ""
		if m := pageQuestion.FindStringSubmatch(page); m != nil {
			confirmation = "confirm=" + m[1]
		}
		_, page = x.browse(http.MethodPost, query, confirmation)
	}
	for end := time.Now().Add(time.Minute); strings.Contains(page, "<h2>Progress</h2>") && time.Now().Before(end); {
		time.Sleep(time.Second)
		_, page = x.browse(http.MethodGet, query, "")
	}
	if !strings.Contains(page, `id="result"`) {
		shown := cmp.Or(strings.Join(pageFailure.FindAllString(page, -1), " "), page)
		e.failure = &client.CommandError{Text: html.UnescapeString(pageMarkup.ReplaceAllString(shown, ""))}
	}
	return e
}

// browse sends a request as a browser does, and follows its redirection. It returns the page, and the page's query.
func (x *examiner) browse(method, query, form string) (finalQuery, page string) {
	r := bareRequest(x.T, method+" /?"+query+" "+form)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Origin", "http://"+r.Host)
	status, location, body := x.exchange(r)
	if status == http.StatusSeeOther && method == http.MethodPost {
		_, query, _ = strings.Cut(location, "?")
		return x.browse(http.MethodGet, query, "")
	}
	return query, string(body)
}

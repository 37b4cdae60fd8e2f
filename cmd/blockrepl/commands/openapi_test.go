package commands

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"mime"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/getkin/kin-openapi/openapi3"
	"github.com/google/jsonschema-go/jsonschema"
)

// description is the OpenAPI document, as far as the checks of answers need it.
type description struct {
	text  []byte
	Paths map[string]map[string]struct {
		Responses map[string]response
	}
	Components struct {
		Schemas   map[string]*jsonschema.Schema
		Responses map[string]response
	}
	router   *http.ServeMux
	resolved sync.Map // the *jsonschema.Resolved of each *jsonschema.Schema of a response
}

type response struct {
	Ref     string `json:"$ref"`
	Content map[string]struct{ Schema *jsonschema.Schema }
}

var described = sync.OnceValue(func() *description {
	document, err := admin.OpenAPI("test", admin.Routes(plugs.All()...))
	d := &description{router: http.NewServeMux()}
	if err == nil {
		d.text, err = json.Marshal(document)
	}
	if err == nil { // the validator looks for named schemas in $defs
		err = json.Unmarshal(bytes.ReplaceAll(d.text, []byte("#/components/schemas/"), []byte("#/$defs/")), d)
	}
	if err != nil {
		panic(err)
	}
	for _, schema := range d.Components.Schemas { // this release must send no field that its document lacks
		schema.AdditionalProperties = &jsonschema.Schema{Not: &jsonschema.Schema{}}
	}
	for path, methods := range d.Paths {
		for method := range methods {
			d.router.Handle(strings.ToUpper(method)+" "+path, http.NotFoundHandler())
		}
	}
	return d
})

var namedServer = regexp.MustCompile(`^/v1/servers/[^/]+`)

// patternOf returns the described route of a request, or "".
func (d *description) patternOf(r *http.Request) string {
	there := r.Clone(r.Context())
	there.URL.Path = namedServer.ReplaceAllString(r.URL.Path, "/v1")
	_, pattern := d.router.Handler(there)
	return pattern
}

// check returns an error if an answer does not fit the description of its route.
func (d *description) check(pattern string, status int, contentType string, body []byte) (err error) {
	method, path, _ := strings.Cut(pattern, " ")
	responses := d.Paths[path][strings.ToLower(method)].Responses
	want, listed := responses[fmt.Sprint(status)]
	if !listed {
		want = responses["default"]
	}
	if want.Ref != "" {
		want = d.Components.Responses[filepath.Base(want.Ref)]
	}
	media, _, _ := mime.ParseMediaType(contentType)
	schema := want.Content[media].Schema
	if schema == nil {
		return fmt.Errorf("the media type %q is not described", media)
	}
	if !strings.HasSuffix(media, "json") {
		return nil
	}
	resolved, known := d.resolved.Load(schema)
	if !known {
		root := (&jsonschema.Schema{AllOf: []*jsonschema.Schema{schema}, Defs: d.Components.Schemas}).CloneSchemas()
		if resolved, err = root.Resolve(nil); err != nil {
			return err
		}
		d.resolved.Store(schema, resolved)
	}
	for dec := json.NewDecoder(bytes.NewReader(body)); dec.More() && err == nil; {
		var value any
		if err = dec.Decode(&value); err == nil {
			err = resolved.(*jsonschema.Resolved).Validate(value)
		}
	}
	return err
}

func TestOpenAPIDocumentIsValid(t *testing.T) {
	document, err := openapi3.NewLoader().LoadFromData(described().text)
	if err == nil {
		err = document.Validate(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, rt := range admin.Routes(plugs.All()...) {
		if !rt.Internal && document.Paths.Value(rt.Path()).GetOperation(rt.Method()).Extensions["x-blockrepl-action"] != string(rt.Action) {
			t.Errorf("%s does not name its action", rt.Pattern)
		}
	}
	for _, wrong := range []string{`{"volumes":7}`, `{"server":"a"}`, `[]`} {
		if described().check("GET /v1/volumes", http.StatusOK, "application/json", []byte(wrong)) == nil {
			t.Errorf("%s passes for a list of volumes", wrong)
		}
	}
}

// daemonRoutes need a whole daemon, so TestCurlReachesTheAPI checks their answers.
var daemonRoutes = []string{"GET /v1/config", "GET /v1/dependents", "POST " + client.ReconnectPath, "POST " + client.ExpectPath, "POST " + client.ImportPath, "POST " + client.IssuedPath}

// answersCheckedMax bounds the answers of one kind that are checked in each scene, because some commands poll.
const answersCheckedMax = 10

type answerKind struct {
	test, pattern, query string
	status               int
}

type succeeded struct{ pattern string }

// checkAnswer checks an answer against the document. It leaves the body for the caller to read.
func (seen *endings) checkAnswer(t *testing.T, r *http.Request, resp *http.Response) {
	pattern := described().patternOf(r)
	if pattern == "" || slices.Contains(daemonRoutes, pattern) {
		return
	}
	count, _ := seen.LoadOrStore(answerKind{t.Name(), pattern, r.URL.RawQuery, resp.StatusCode}, new(atomic.Int32))
	if count.(*atomic.Int32).Add(1) > answersCheckedMax {
		return
	}
	body, _ := io.ReadAll(resp.Body) // it is in memory
	resp.Body = io.NopCloser(bytes.NewReader(body))
	if err := described().check(pattern, resp.StatusCode, resp.Header.Get("Content-Type"), body); err != nil {
		t.Errorf("%s %s answers otherwise than the OpenAPI document says: %.900v\n%d %.300s", r.Method, r.URL, err, resp.StatusCode, body)
	}
	if resp.StatusCode == http.StatusOK {
		seen.Store(succeeded{pattern}, true)
	}
}

// checkRoutes wants a successful answer of each route for programs.
func (seen *endings) checkRoutes(t *testing.T) {
	for _, group := range operationGroups { // TestEveryOperationIsTheSameEveryWay checks their answers
		for _, row := range group.rows {
			if row.refusal == "" {
				seen.Store(succeeded{described().patternOf(bareRequest(t, row.request))}, true)
			}
		}
	}
	for _, rt := range admin.Routes(plugs.All()...) {
		if _, ok := seen.Load(succeeded{rt.Pattern}); !ok && !rt.Internal && !slices.Contains(daemonRoutes, rt.Pattern) {
			t.Errorf("no answer of %s was checked: add a line to clusterLines that succeeds, or a request to untypedRequests", rt.Pattern)
		}
	}
}

// untypedRequests reach the routes that no line of clusterLines does. They change nothing.
const untypedRequests = `GET /healthz
GET /metrics
GET /v1/openapi.json
GET /v1/events
GET /v1/moves
GET /v1/membership
GET /v1/identity
GET /v1/volumes/db/presence
GET /v1/volumes/db/restored
GET /v1/volumes/db/journal/info
POST /v1/volumes/db/fence {"client":"x"}
POST /v1/volumes/db/admit {"client":"x"}
POST /v1/volumes/db/release {"dry_run":true}
POST /v1/archive/resolve {"name":"db"}
POST /v1/balance {"dry_run":true}
POST /v1/level {"dry_run":true}
`

// untypedAfter has further such requests, which need the state after a line of clusterLines.
var untypedAfter = map[string]string{
	"backup restore back --source db": `POST /v1/volumes/back/from-archive {"volume":"db","dry_run":true}
POST /v1/volumes/new/plan-restore {"volume":"db"}`,
	"backup archive set file:///memory": `PUT /v1/archive/setting?dry_run {"values":{"url":"file:///memory"}}
PATCH /v1/archive/setting?dry_run {}
DELETE /v1/archive/setting?dry_run&accept_consequences`,

	"snapshot create db@two": `GET /v1/volumes/db
PUT /v1/volumes/planned?dry_run {"size_bytes":1048576}
PATCH /v1/volumes/db?dry_run {"label":"x"}
DELETE /v1/volumes/db?dry_run&disconnect
GET /v1/volumes/db/snapshots
GET /v1/volumes/db/snapshots/two
POST /v1/volumes/db/clones {"at":"two","to":"planned","dry_run":true}
POST /v1/volumes/db/rollbacks {"to":"two","dry_run":true}
GET /v1/jobs/{id}
PUT /v1/volumes/db/snapshots/planned?dry_run {}
PATCH /v1/volumes/db/snapshots/two?dry_run {"held":true}
DELETE /v1/volumes/db/snapshots/two?dry_run`,
	"share show lun":    "PATCH /v1/volumes/lun/share?dry_run {}\nDELETE /v1/volumes/lun/share?dry_run",
	"share remove lun":  `PUT /v1/volumes/lun/share?dry_run {"kind":"iscsi","address":"10.0.0.202/24","initiators":["iqn.2026-01.com.example:a"]}`,
	"project list":      `PUT /v1/projects/blog?dry_run {"patterns":["blog-*"]}`,
	"project show shop": "PATCH /v1/projects/shop?dry_run {}\nDELETE /v1/projects/shop?dry_run&keep_volumes",
}

func (x *examiner) askUntypedRoutes(requests string) {
	var last struct{ ID string } // {id} stands for the id in an earlier answer
	for line := range strings.Lines(requests) {
		words := append(strings.Fields(strings.Replace(line, "{id}", last.ID, 1)), "")
		r, err := http.NewRequestWithContext(x.T.Context(), words[0], "http://blockrepl"+words[1], strings.NewReader(words[2]))
		var answer *http.Response
		if err == nil {
			answer, err = x.RoundTrip(r)
		}
		if err != nil {
			x.T.Fatal(err)
		}
		_ = json.NewDecoder(answer.Body).Decode(&last) // not every answer is JSON
		answer.Body.Close()
	}
}

// TestCurlReachesTheAPI types the examples of the manual at a daemon, and asks the routes that only a daemon has.
func TestCurlReachesTheAPI(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("needs curl")
	}
	pki := makePKI(t, "lab", "--for-server", "a=127.0.0.1", "--for-admin", "eve", "--for-viewer", "wall")
	peers, socket := commandServerWithSocket(t, pki, "lab")
	shell := func(holder, script string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", strings.NewReplacer("/run/blockrepl/admin.sock", socket, "10.0.0.1:10810", peers, "1073741824", "1048576").Replace(script))
		cmd.Dir = filepath.Join(pki, holder)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH")} // no proxy
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return string(out)
	}
	examples := strings.Join(regexp.MustCompile(`(?m)^    .*$`).FindAllString(readDoc(t, "docs/platforms/api.md"), -1), "\n")
	if out := shell("admin-eve", examples); !strings.Contains(out, `"name":"vol0"`) {
		t.Errorf("the examples print:\n%s", out)
	}

	ask := func(holder, options, path string) (status int, contentType, body string) {
		out := shell(holder, `curl -sS --cacert ca-cert.pem --cert client-cert.pem --key client-key.pem -w '\n%{http_code} %{content_type}' `+options+" 'https://10.0.0.1:10810"+path+"'")
		i := strings.LastIndex(out, "\n")
		fmt.Sscan(out[i:], &status, &contentType)
		return status, strings.TrimSuffix(contentType, ";"), out[:i]
	}
	const asJSON = "-H 'Content-Type: application/json' -d "
	var partial client.VolumeResource
	if _, _, body := ask("admin-eve", "-X PUT "+asJSON+`'{"size_bytes":1048576}'`, "/v1/volumes/new.partial"); json.Unmarshal([]byte(body), &partial) != nil {
		t.Fatal(body)
	}
	chain, err := cert.LoadCertificates(filepath.Join(pki, "view-wall", "client-cert.pem"))
	if err != nil {
		t.Fatal(err)
	}
	options := []string{"", "", asJSON + `'{"volume":"vol0"}'`, asJSON + `'{"volume":"vol0"}'`, "-H 'Content-Type: " + client.ImportMediaType + "' -d ''",
		asJSON + `'{"certificate":"` + base64.StdEncoding.EncodeToString(chain[0].Raw) + `"}'`}
	for i, pattern := range daemonRoutes {
		path := strings.Fields(pattern)[1]
		if path == client.ImportPath {
			path += "?volume=new.partial&uuid=" + partial.UUID
		}
		status, contentType, body := ask("admin-eve", options[i], path)
		if err := described().check(pattern, status, contentType, []byte(body)); err != nil || status != http.StatusOK {
			t.Errorf("%s: %v\n%d %s", pattern, err, status, body)
		}
	}

	ask("view-wall", "-X DELETE", "/v1/volumes/vol0")
	ask("admin-eve", "-X PATCH -H 'Origin: http://127.0.0.1' "+asJSON+"{}", "/v1/volumes/vol0")
	_, trail, _ := runHere(t, "audit", "--admin", "unix:"+socket)
	for _, want := range []string{
		fmt.Sprintf(`\(uid %d\) +snapshot create demo name=monday: done`, os.Getuid()),
		`viewer wall from 127.0.0.1:\d+ +volume remove vol0: refused`,
		`admin eve from 127.0.0.1:\d+ +volume set vol0: refused: commands from web pages`,
	} {
		if !regexp.MustCompile(want).MatchString(trail) {
			t.Errorf("the audit trail lacks %s:\n%s", want, trail)
		}
	}
}

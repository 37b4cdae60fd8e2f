package admin

import (
	"cmp"
	"net/http"
	"regexp"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin/apischema"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/google/jsonschema-go/jsonschema"
)

// Comes from: the table of routes. Does: describes the routes for programs in OpenAPI 3.1. Goes to: GET /v1/openapi.json.

// OpenAPIPath is the route of the API's description.
const OpenAPIPath = "/v1/openapi.json"

const apiDescription = `The admin API of a blockrepl server. Any server answers for the whole cluster.

Reach it through the server's unix socket or admin address, or with a certificate at the server's peer address. The ` +
	`header Host must be an IP address, "localhost" or "blockrepl". A POST needs the header Content-Type, even without a body.

A request may leave out each field that is not marked as required, and an unknown field is refused. Later releases may add ` +
	`fields to answers, and values to enums. x-blockrepl-action is the right that a route needs.`

// object is a part of the document.
type object = map[string]any

// errorAnswers lists the usual statuses of a failed request.
var errorAnswers = []struct{ status, name, meaning string }{
	{"400", "BadRequest", "The request is invalid. Nothing was changed."},
	{"403", "Forbidden", "The sender lacks a right, and nothing was changed. The upload of an import and the routes for certificates and invitations also use this status for other failures. If the cause is `unclassified`, these may have changed something."},
	{"404", "NotFound", "There is no such volume or other object among those that the sender may see."},
	{"409", "Refused", "The server cannot, or must not, do that now. Nothing was changed, unless the cause is `unclassified`."},
	{"504", "Unknown", "The outcome is unknown: the command may have taken effect, or may still do so."},
	{"default", "Failed", `The request has failed. It has changed nothing, unless the code is "incomplete" or "timeout", or the cause is "unclassified".`},
}

var pathParameter = regexp.MustCompile(`\{(\w+)\}`)

// pathParameters describes the parameters in paths.
var pathParameters = map[string]string{"name": "The volume's name.", "server": "The server's id.", "project": "The project's name.",
	"snapshot": "The snapshot's name.", "id": "The job's id."}

// openAPIRoutes returns the route of the API's description.
func (d *API) openAPIRoutes() []operation.Route {
	document := sync.OnceValues(func() (object, error) { return OpenAPI(d.server.Version(), d.routes) })
	return []operation.Route{{
		Pattern: "GET " + OpenAPIPath, Action: access.See, Filtered: true, AtDoor: true,
		Summary: "Describe this API.",
		Handler: get(func(*http.Request) (object, error) { return document() }),
	}}
}

// OpenAPI returns the description of all routes that are meant for programs, for encoding as JSON.
func OpenAPI(version string, routes []operation.Route) (map[string]any, error) {
	types := apischema.New()
	paths := map[string]object{}
	for _, rt := range routes {
		if rt.Internal {
			continue
		}
		if paths[rt.Path()] == nil {
			paths[rt.Path()] = object{}
		}
		paths[rt.Path()][strings.ToLower(rt.Method())] = operationOf(&rt, types)
	}
	failures := object{}
	for _, e := range errorAnswers {
		failures[e.name] = object{"description": e.meaning, "content": content(mediaType, types.Of(operation.TypeOf[client.CommandError]()))}
	}
	named, err := types.Named()
	return object{
		"openapi":  "3.1.0",
		"info":     object{"title": "blockrepl", "version": cmp.Or(version, "unknown"), "description": apiDescription},
		"servers":  []object{{"url": "http://" + string(client.DefaultAddr)}},
		"security": []object{{}, {"certificate": []string{}}},
		"paths":    paths,
		"components": object{
			"schemas":         named,
			"responses":       failures,
			"securitySchemes": object{"certificate": object{"type": "mutualTLS", "description": "A certificate from `blockrepl cert create`."}},
		},
	}, err
}

func operationOf(rt *operation.Route, types *apischema.Set) object {
	answers := object{"200": successOf(rt, types)}
	for _, e := range errorAnswers {
		answers[e.status] = object{"$ref": "#/components/responses/" + e.name}
	}
	op := object{
		"operationId":        operationID(rt),
		"summary":            rt.Summary,
		"description":        "Needs the right `" + string(rt.Action) + "`.",
		"x-blockrepl-action": rt.Action,
		"parameters":         parametersOf(rt),
		"responses":          answers,
	}
	switch {
	case rt.RequestMedia != "":
		op["requestBody"] = object{"required": true, "content": content(rt.RequestMedia, &jsonschema.Schema{Type: "string", Format: "binary"}),
			"description": "A series of pieces: the offset in 8 bytes and the length in 4, both little-endian, and then up to 1 MiB of data."}
	case rt.Request != nil:
		op["requestBody"] = object{"required": true, "content": content(mediaType, types.OfRequest(rt.Request))}
	}
	return op
}

// operationID derives the name of a generated function from a route: POST /v1/volumes/{name}/clones becomes
// postVolumesClones, and GET /v1/projects/{project} becomes getProjectsByProject.
func operationID(rt *operation.Route) string {
	path := strings.TrimPrefix(rt.Path(), "/v1")
	if strings.HasSuffix(path, "}") {
		last := strings.LastIndex(path, "{")
		path = path[:last] + "by/" + strings.Trim(path[last:], "{}")
	}
	id := strings.ToLower(rt.Method())
	for word := range strings.FieldsFuncSeq(pathParameter.ReplaceAllString(path, ""), func(r rune) bool { return r < 'a' || r > 'z' }) {
		id += strings.ToUpper(word[:1]) + word[1:]
	}
	return id
}

func parametersOf(rt *operation.Route) []object {
	list := []object{}
	for _, found := range pathParameter.FindAllStringSubmatch(rt.Path(), -1) {
		list = append(list, object{"name": found[1], "in": "path", "required": true, "description": pathParameters[found[1]], "schema": object{"type": "string"}})
	}
	for _, p := range rt.Parameters() {
		schema := object{"type": "string"}
		switch p.Type {
		case operation.Number:
			schema = object{"type": "integer", "minimum": 0}
		case operation.Flag:
			schema = object{"type": "boolean"}
		}
		list = append(list, object{"name": p.Name, "in": "query", "required": strings.HasSuffix(p.Summary, "Required."), "description": p.Summary, "schema": schema})
	}
	return list
}

func successOf(rt *operation.Route, types *apischema.Set) object {
	schema := &jsonschema.Schema{Type: "string"}
	meaning := "The request has succeeded."
	if rt.Answer != nil {
		schema = types.Of(rt.Answer)
	}
	if len(rt.Also) > 0 {
		schema = &jsonschema.Schema{AnyOf: []*jsonschema.Schema{schema}}
		meaning += " The parameters select the type of the answer."
	}
	for _, other := range rt.Also {
		schema.AnyOf = append(schema.AnyOf, types.Of(other))
		if other == operation.TypeOf[client.CloneUpdate]() {
			meaning += " A stream has one CloneUpdate on each line. If the clone fails meanwhile, the last line says so, although the status is 200."
		}
	}
	if rt.Answer != nil && rt.AnswerMedia != "" {
		meaning += " The answer is a stream, and the schema describes each of its lines."
	}
	bodies := content(cmp.Or(rt.AnswerMedia, mediaType), schema)
	if rt.Answer == operation.TypeOf[client.JournalRecord]() { // the answer to raw=1
		bodies["application/octet-stream"] = object{"schema": &jsonschema.Schema{Type: "string", Format: "binary"}}
	}
	return object{"description": meaning, "content": bodies}
}

func content(media string, schema *jsonschema.Schema) object {
	return object{media: object{"schema": schema}}
}

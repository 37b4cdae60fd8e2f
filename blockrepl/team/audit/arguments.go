package audit

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
)

// Comes from: the decoded body of a request. Does: decides which of its fields the trail may store. Goes to: an entry.
//
// Flags and numbers are always stored. A text is stored only if its field is listed here, so a new field cannot put a
// secret into the trail by oversight.

// Withheld stands for the value of an argument that may hold a secret.
const Withheld = "(withheld)"

var (
	// operatorTexts lists the texts that are stored, and shown to every reader of the entry. They are named as in the API,
	// or as the options of a volume.
	operatorTexts = strings.Fields(`name to at client content label on_degraded bookmarks follow apart tags servers witnesses async
		size copies keep history snapshots scrub_every heal_after iops bandwidth backup shared job uuid state receipt
		kind address allow file_system initiators serial target`)
	// adminTexts lists the texts that are stored, but may name a path, or volumes of any project.
	adminTexts = strings.Fields(`server role disk path from image accept quarantine addr cluster volume volumes patterns source
		source_uuid clone_of jobs id url every prune lock lock_mode`)
)

// Arguments returns the fields of a request's body that are set, and whether it has withheld any. body may be nil.
func Arguments(body any) (args map[string]string, withheld bool) {
	args = map[string]string{}
	addArgument(args, "", reflect.ValueOf(body))
	for _, value := range args {
		withheld = withheld || value == Withheld
	}
	return args, withheld
}

func addArgument(args map[string]string, name string, v reflect.Value) {
	if networks, ok := networksIn(v); ok {
		args[name] = plain.Cut(networks, textBytesMax)
		return
	}
	switch v.Kind() {
	case reflect.Invalid:
	case reflect.Pointer, reflect.Interface:
		addArgument(args, name, v.Elem())
	case reflect.Struct:
		for field, value := range v.Fields() {
			tag, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if field.IsExported() && tag != "-" && !value.IsZero() {
				addArgument(args, strings.Trim(name+"."+tag, "."), value)
			}
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			if isListed(key.String()) {
				addArgument(args, name+"."+key.String(), value)
			} else { // the key is the client's text too
				args[name] = Withheld
			}
		}
	case reflect.Bool, reflect.Int, reflect.Int64, reflect.Uint64, reflect.Float64:
		args[name] = fmt.Sprint(v)
	default:
		args[name] = textOf(lastPart(name), v)
	}
}

// networksIn returns the text of an address with its prefix length, or of a list of those. They cannot hold a secret.
func networksIn(v reflect.Value) (string, bool) {
	if !v.IsValid() || !v.CanInterface() {
		return "", false
	}
	switch value := v.Interface().(type) {
	case netip.Prefix:
		return value.String(), true
	case []netip.Prefix:
		return strings.Join(strings.Fields(strings.Trim(fmt.Sprint(value), "[]")), ","), true
	}
	return "", false
}

// textOf returns a string or a list of strings if the field may be stored, and otherwise Withheld.
func textOf(field string, v reflect.Value) string {
	var text string
	list, isList := reflect.TypeAssert[[]string](v)
	switch {
	case !isListed(field):
		return Withheld
	case isList:
		text = strings.Join(list, ",")
	case v.Kind() == reflect.String:
		text = v.String()
	default:
		return Withheld
	}
	// An address may carry credentials before an @, or in its query.
	if (field == "url" || strings.Contains(text, "://")) && (strings.ContainsAny(text, "@?#") || !strings.Contains(text, "://")) {
		return Withheld
	}
	return plain.Cut(text, textBytesMax)
}

func lastPart(name string) string { return name[strings.LastIndex(name, ".")+1:] }

func isListed(field string) bool {
	return slices.Contains(operatorTexts, field) || slices.Contains(adminTexts, field)
}

// isForOperators reports whether a reader who is limited to projects may see a stored argument.
func isForOperators(name, value string) bool {
	field := lastPart(name)
	if isListed(field) {
		return slices.Contains(operatorTexts, field)
	}
	_, err := strconv.ParseFloat(value, 64)
	return err == nil || value == "true" || value == "false"
}

package option

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
)

// Fit chooses the options for a volume that is restored from an archive. The result has the given options, plus each
// archived option that this cluster can satisfy. unmet has a sentence for each archived option that was dropped or
// changed. servers lists the cluster's servers that may hold copies, and try is a dry run of the volume's creation. Fit
// returns the error of try only if no archived option causes it.
func Fit(archived, given Values, servers []string, try func(Values) error) (fit Values, unmet []string, err error) {
	f := fitting{v: archived.Only(Any).With(nil)}
	if err := f.v.Check(); err != nil {
		return nil, nil, fmt.Errorf("the description in the archive is malformed: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(archived)) {
		if _, known := f.v[name]; !known {
			f.unmet = append(f.unmet, fmt.Sprintf("the option %.64q is left out: this version does not know it", name))
		}
	}
	f.leaveOut("the image's path could be another device in this cluster", Image)
	f.fitMembers(given, servers)
	maps.DeleteFunc(f.v, func(name, _ string) bool { return given[name] != "" })
	if try(f.v.With(given)) == nil {
		return f.v.With(given), f.unmet, nil
	}
	doubtful := [][]string{{Servers, Witnesses}, {Async}, {Tags}, {Apart}, {OnDegraded}}
	fit = f.withCopyCount().Only(Except(slices.Concat(doubtful...)...)).With(given)
	if given.isOn(Servers) {
		delete(fit, Copies)
	}
	if err := try(fit); err != nil {
		return nil, nil, err
	}
	for _, names := range doubtful {
		more := f.v.Only(among(names))
		if len(more) == 0 {
			continue
		}
		next := fit.With(more)
		if more.isOn(Servers) {
			delete(next, Copies)
		}
		if err := try(next); err != nil {
			f.leaveOut(err.Error(), names...)
		} else {
			fit = next
		}
	}
	return fit, f.unmet, nil
}

func among(names []string) Filter {
	return func(o *Option) bool { return slices.Contains(names, o.Name) }
}

// fitting is the working state of Fit: the archived options that are still kept, and the reasons why others were
// dropped.
type fitting struct {
	v     Values
	unmet []string
}

// leaveOut drops the named options. Unless why is "", it adds a sentence to f.unmet that lists the dropped options that
// were not off.
func (f *fitting) leaveOut(why string, names ...string) {
	on := f.v.Only(func(o *Option) bool { return slices.Contains(names, o.Name) && f.v.isOn(o.Name) })
	if len(on) > 0 && why != "" {
		f.unmet = append(f.unmet, fmt.Sprintf("%s is left out: %s", strings.Join(on.Words(), " "), why))
	}
	maps.DeleteFunc(f.v, func(name, _ string) bool { return slices.Contains(names, name) })
}

// withCopyCount returns the options with "copies" set to the length of the list "servers", if that list is given.
func (f *fitting) withCopyCount() Values {
	if !f.v.isOn(Servers) {
		return f.v
	}
	return f.v.With(Values{Copies: strconv.Itoa(len(parse.List(f.v[Servers])))})
}

// fitMembers reduces the archived options to either a list of servers or a number of copies. It drops lists that name a
// server that this cluster lacks, and lowers the number of copies to the number of servers.
func (f *fitting) fitMembers(given Values, servers []string) {
	lacks := func(names ...string) string {
		for _, name := range names {
			for _, id := range parse.List(f.v[name]) {
				if f.v.isOn(name) && !slices.Contains(servers, id) {
					return "this cluster has no server " + id
				}
			}
		}
		return ""
	}
	f.v = f.withCopyCount()
	switch why := lacks(Servers, Witnesses); {
	case given.isOn(Servers):
		f.leaveOut("", Copies, Servers, Witnesses, Async)
		f.leaveOut("the servers are named", Tags, Apart)
	case given.ChoosesServers() || f.v.isOn(Tags) || f.v.isOn(Apart) || !f.v.isOn(Servers):
		f.leaveOut("", Servers, Witnesses)
	case why != "":
		f.leaveOut(why, Servers, Witnesses)
	default:
		f.leaveOut("", Copies)
	}
	if why := lacks(Async); why != "" {
		f.leaveOut(why, Async)
	}
	// No error is possible, because Values.Check has parsed the value.
	if n, _ := strconv.Atoi(f.v[Copies]); n > len(servers) && given[Copies] == "" {
		f.v[Copies] = strconv.Itoa(cmp.Or(len(servers), 1))
		f.unmet = append(f.unmet, fmt.Sprintf("copies=%d becomes %s: this cluster has no more servers", n, f.v[Copies]))
	}
}

package option

import (
	"cmp"
	"iter"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// Request is any request of the admin API that carries volume options. An option has the same JSON name in all of them.
type Request interface {
	client.CreateRequest | client.SetRequest | client.CloneRequest | client.VolumeResource
}

// fields returns the fields of *q that carry an option.
func fields[R Request](q *R) iter.Seq2[*Option, reflect.Value] {
	return func(yield func(*Option, reflect.Value) bool) {
		for f, value := range reflect.ValueOf(q).Elem().Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			for _, o := range All {
				if o.field == name && !yield(o, value) {
					return
				}
			}
		}
	}
}

// Fill copies the options in v into the request q, and returns the options for which q has no field. It skips invalid
// values; see Values.Check.
func Fill[R Request](q *R, v Values) (rest Values) {
	var filled []string
	for o, field := range fields(q) {
		filled = append(filled, o.Name)
		text, given := v[o.Name]
		value, _, err := o.kind.parse(text)
		if !given || err != nil {
			continue
		}
		if field.Kind() == reflect.Pointer {
			field.Set(reflect.New(field.Type().Elem()))
			field = field.Elem()
		}
		field.Set(reflect.ValueOf(value).Convert(field.Type()))
	}
	return v.Only(Except(filled...))
}

// Of returns the options that are set in the request q. They may be invalid; see Values.Check.
func Of[R Request](q *R) Values {
	v := Values{}
	for o, field := range fields(q) {
		if field.IsZero() || field.Kind() == reflect.Slice && field.Len() == 0 {
			continue
		}
		field = reflect.Indirect(field)
		if field.CanInt() {
			v[o.Name] = o.kind.format(field.Int())
		} else {
			v[o.Name] = o.kind.format(field.Interface())
		}
	}
	return v
}

// Set returns the request of `volume set` for these options. It omits the options that cannot change after a volume's
// creation.
func (v Values) Set() (q client.SetRequest) {
	Fill(&q, v)
	return q
}

// OfStatus returns, from a volume's status, the current value of every option that `volume set` changes, and of the
// option "shared".
func OfStatus(st *client.VolumeStatus) Values {
	v := OfReport(&client.SetReport{OnDegraded: st.OnDegraded, KeepBytes: st.KeepBytes, Label: st.Label, Placement: st.Placement, Settings: st.Settings,
		HistorySeconds: &cmp.Or(st.History, &client.HistoryStatus{}).WantedSeconds})
	return v.With(Values{Shared: yesNo{}.format(st.Shared)})
}

// OfReport returns the options in the response to `volume set`. It omits on_degraded, keep and history if the response
// lacks them.
func OfReport(r *client.SetReport) Values {
	p := cmp.Or(r.Placement, &client.Placement{})
	s := cmp.Or(r.Settings, &client.Settings{ScrubEverySeconds: int64(roster.DefaultScrubEvery.Seconds())})
	return Of(&client.SetRequest{OnDegraded: r.OnDegraded, KeepBytes: r.KeepBytes, HistorySeconds: r.HistorySeconds, Label: &r.Label,
		HealAfterSeconds: &p.HealAfterSeconds, Tags: &p.Tags, Apart: &p.Apart,
		ScrubEverySeconds: &s.ScrubEverySeconds, Snapshots: &s.Snapshots, IOPS: &s.IOPS, BandwidthBytes: &s.BandwidthBytes, Follow: cmp.Or(s.Follow, Off),
		Backup: new(!s.NoBackup), Group: &s.Group})
}

// Report returns the options that are stored in a volume's roster (membership record). The option "history" is not
// stored there, so the report lacks it.
func Report(r *roster.Roster) client.SetReport {
	out := client.SetReport{OnDegraded: r.OnDegraded.String(), KeepBytes: r.Keep, Label: r.Settings.Text(roster.KeyLabel), Placement: PlacementOf(r.Placement)}
	if s := r.Settings; s.Chosen() != "" {
		iops, bandwidth := s.Limits()
		out.Settings = &client.Settings{IOPS: iops, BandwidthBytes: bandwidth,
			ScrubEverySeconds: int64(s.ScrubEvery().Seconds()), Snapshots: s.Get(roster.KeySnapshots), Follow: s.Follow().Stored(), NoBackup: s.NoBackup(), Group: s.Group()}
	}
	return out
}

// Described returns the options that a copy of the volume inherits from its roster. It omits a policy that nobody chose,
// so that the copy's policy follows the copy's own members.
func Described(r *roster.Roster, shared bool, historySeconds int64) Values {
	report := Report(r)
	report.HistorySeconds = &historySeconds
	if r.ChosenPolicy() == 0 {
		report.OnDegraded = ""
	}
	values := OfReport(&report).With(Of(&client.CreateRequest{Shared: shared}))
	if !values.isOn(Group) {
		delete(values, Group) // a master of 0.7.0 would refuse a restore that names the option
	}
	return values
}

// PlacementOf converts a roster's placement for a report. It returns nil if none of its options is set.
func PlacementOf(p roster.Placement) *client.Placement {
	if p == (roster.Placement{}) {
		return nil
	}
	return &client.Placement{HealAfterSeconds: int64(p.HealAfter.Seconds()), Tags: parse.List(p.Tags), Apart: p.Apart}
}

// Stored holds volume options in the types that the roster uses. A zero or nil field means that the option was not
// given.
type Stored struct {
	OnDegraded  roster.OnDegraded
	Keep        int64
	HealAfter   *time.Duration
	Tags, Apart *string
	Settings    roster.Settings // the changes, for Settings.Apply
	History     *time.Duration  // stored in the volume's log, not in the roster
}

// Stored converts the options that `volume set` can change to the roster's types. The values must be valid.
func (v Values) Stored() Stored {
	q := v.Set()
	s := Stored{Keep: q.KeepBytes, Apart: q.Apart, HealAfter: duration(q.HealAfterSeconds), History: duration(q.HistorySeconds)}
	s.OnDegraded, _ = roster.ParseOnDegraded(q.OnDegraded) // fails, and yields 0, only if the option was not given
	if q.Tags != nil {
		s.Tags = new(strings.Join(*q.Tags, ","))
	}
	if q.Label != nil {
		s.Settings = s.Settings.WithText(roster.KeyLabel, *q.Label)
	}
	if q.Snapshots != nil {
		s.Settings = s.Settings.With(roster.KeySnapshots, *q.Snapshots)
	}
	if q.Group != nil {
		s.Settings = s.Settings.With(roster.KeyGroup, *q.Group)
	}
	if q.Follow != "" { // setting follow also ends the effect of an earlier promotion
		s.Settings = s.Settings.With(roster.KeyFollow, roster.Follow(q.Follow).Stored()).With(roster.KeyPromoted, "").With(roster.KeyFetched, "")
	}
	// store sets a key of the settings. For a default value it removes the key.
	store := func(key, text string, isDefault bool) {
		if isDefault {
			text = ""
		}
		s.Settings = s.Settings.With(key, text)
	}
	if q.Backup != nil {
		store(roster.KeyBackup, "no", *q.Backup)
	}
	if every := duration(q.ScrubEverySeconds); every != nil {
		store(roster.KeyScrubEvery, every.String(), *every == roster.DefaultScrubEvery)
	}
	for key, limit := range map[string]*int64{roster.KeyIOPS: q.IOPS, roster.KeyBandwidth: q.BandwidthBytes} {
		if limit != nil {
			store(key, strconv.FormatInt(*limit, 10), *limit == 0)
		}
	}
	return s
}

func duration(seconds *int64) *time.Duration {
	if seconds == nil {
		return nil
	}
	return new(time.Duration(*seconds) * time.Second)
}

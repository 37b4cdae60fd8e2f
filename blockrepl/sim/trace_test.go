package sim

import (
	"bufio"
	"flag"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
)

var (
	writeFlag   = flag.String("write", "", "write the sum of each schedule to this file (an absolute path)")
	compareFlag = flag.String("compare", "", "play the schedules of such a file, and compare their sums")
)

const (
	// differMost is the number of differing schedules that ends a comparison.
	differMost = 5
	// digestEvery is the number of effect batches between two statuses in the digest.
	digestEvery = 4
)

// TestTrace hashes all effects and statuses of a schedule, so a refactoring must leave every sum unchanged.
// Without flags it plays a few schedules twice, which detects any dependence on map order.
func TestTrace(t *testing.T) {
	switch {
	case *seedFlag != 0:
		s := New(*seedFlag, options())
		s.Log = func(line string) { fmt.Println(line) }
		d := listen(s)
		s.Run()
		fmt.Printf("%d %016x\n", *seedFlag, uint64(*d))
	case *writeFlag != "":
		writeSums(t, *writeFlag)
	case *compareFlag != "":
		compareSums(t, *compareFlag)
	default:
		for seed := uint64(1); seed <= 10; seed++ {
			if a, b := sumOf(seed), sumOf(seed); a != b {
				t.Errorf("seed %d: the first run gives %016x, the second %016x", seed, a, b)
			}
		}
	}
}

// sumOf plays the schedule that TestSchedules plays with a seed.
func sumOf(seed uint64) uint64 {
	opt := options()
	opt.Restless = opt.Restless || seed%restlessEvery == 0
	opt.Absent = opt.Absent || hasAbsent(seed)
	opt.Quiescing = opt.Quiescing || isQuiescing(seed)
	opt.Detours = opt.Detours || hasDetours(seed)
	s := New(seed, opt)
	d := listen(s)
	s.Run()
	return uint64(*d)
}

func writeSums(t *testing.T, name string) {
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	w := bufio.NewWriter(f)
	began, n := time.Now(), 0
	for ; *schedules > 0 && n < *schedules || *schedules == 0 && time.Since(began) < *lengthFlag; n++ {
		seed := max(*fromFlag, 1) + uint64(n)
		fmt.Fprintf(w, "%d %016x\n", seed, sumOf(seed))
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d schedules written", n)
}

// compareSums begins with the seed of -from, where there is one, and ends by -schedules or -length.
func compareSums(t *testing.T, name string) {
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	began, n, differ := time.Now(), 0, 0
	for line := range strings.Lines(string(text)) {
		var seed, want uint64
		if _, err := fmt.Sscanf(line, "%d %x", &seed, &want); err != nil {
			t.Fatalf("%s: %q: %v", name, line, err)
		}
		if seed < *fromFlag {
			continue
		}
		if differ == differMost || *schedules > 0 && n == *schedules || *schedules == 0 && time.Since(began) >= *lengthFlag {
			break
		}
		n++
		if got := sumOf(seed); got != want {
			differ++
			t.Errorf("seed %d gives %016x, want %016x. To see where they part, compare what both versions print with -run TestTrace -seed %[1]d%[4]s",
				seed, got, want, map[bool]string{true: " -restless"}[seed%restlessEvery == 0])
		}
	}
	if n == 0 {
		t.Errorf("%s holds no schedule from seed %d on", name, *fromFlag)
	}
	t.Logf("%d schedules compared, %d differ", n, differ)
}

// listen returns a digest that accumulates the effects and statuses of s.
func listen(s *Sim) *digest {
	d, times := new(digest), 0
	s.onEffects = func(n *node) {
		d.add(uint64(n.i))
		d.value(reflect.ValueOf(&n.eff))
		if s.Log != nil {
			defer func() { s.Log(fmt.Sprintf("= %v %016x", n.id, uint64(*d))) }()
		}
		if times++; times%digestEvery != 0 {
			return
		}
		r, v := n.rep, n.rep.Status(n.now())
		d.value(reflect.ValueOf(&v))
		d.value(reflect.ValueOf(struct {
			Lease        replica.Time
			Floor, Vow   any
			Alone, Stale bool
			Image, Copy  bool
			Writers      []string
		}{r.Lease(), r.Floor(), r.Vow(), r.Alone(), r.StaleReadable(), r.NeedsImage(), r.HasCopy(), r.Writers()}))
	}
	return d
}

// digest hashes the nonzero exported fields of values by name. Reordering fields, moving a type, or adding an
// unused field does not change it.
type digest uint64

func (d *digest) add(v uint64) {
	*d = (*d ^ digest(v)) * 0x9e3779b97f4a7c15
	*d ^= *d >> 29
}

func (d *digest) text(s string) {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	d.add(h)
}

// field is a struct field that enters the digest.
type field struct {
	index int
	name  digest
}

var fields = map[reflect.Type][]field{}

func fieldsOf(t reflect.Type) []field {
	list, ok := fields[t]
	if ok {
		return list
	}
	for i := range t.NumField() {
		if f := t.Field(i); f.IsExported() {
			var name digest
			name.text(f.Name)
			list = append(list, field{i, name})
		}
	}
	fields[t] = list
	return list
}

func (d *digest) value(v reflect.Value) {
	switch v.Kind() {
	case reflect.Bool:
		d.add(map[bool]uint64{true: 1}[v.Bool()])
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		d.add(uint64(v.Int()))
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		d.add(v.Uint())
	case reflect.String:
		d.text(v.String())
	case reflect.Slice, reflect.Array:
		d.add(uint64(v.Len()))
		if v.Type().Elem().Kind() == reflect.Uint8 && (v.Kind() == reflect.Slice || v.CanAddr()) {
			d.text(string(v.Bytes()))
			return
		}
		for i := range v.Len() {
			d.value(v.Index(i))
		}
	case reflect.Map:
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
		for _, k := range keys {
			d.text(k.String())
			d.value(v.MapIndex(k))
		}
	case reflect.Pointer:
		d.add(1)
		d.value(v.Elem())
	case reflect.Interface:
		if err, ok := v.Interface().(error); ok {
			d.text(err.Error())
			return
		}
		if e := v.Elem(); e.Kind() == reflect.Pointer { // a message: its kind counts, too
			d.text(e.Type().Elem().Name())
		}
		d.value(v.Elem())
	case reflect.Struct:
		for _, f := range fieldsOf(v.Type()) {
			if x := v.Field(f.index); !x.IsZero() && (x.Kind() != reflect.Slice || x.Len() > 0) {
				d.add(uint64(f.name))
				d.value(x)
			}
		}
	default:
		panic("blockrepl: bug: no sum of a " + v.Type().String())
	}
}

// Any change to an effect or a status changes the sum.
func TestDigestDetectsEveryChange(t *testing.T) {
	sum := func(change func(e *replica.Effects, v *replica.Status)) digest {
		e := replica.Effects{Sends: []replica.Send{{Session: 1}}, Notes: []replica.Note{{Text: "note", Args: []any{"seq", uint64(1)}}}}
		v := replica.Status{Name: "vol", Reasons: []health.Reason{{Why: health.WhyShed}}, Counters: map[string]uint64{"a": 1}}
		change(&e, &v)
		var d digest
		d.value(reflect.ValueOf(&e))
		d.value(reflect.ValueOf(&v))
		return d
	}
	seen := map[digest]int{}
	for i, change := range []func(e *replica.Effects, v *replica.Status){
		func(*replica.Effects, *replica.Status) {},
		func(e *replica.Effects, _ *replica.Status) { e.Wake = 1 },
		func(e *replica.Effects, _ *replica.Status) { e.Sends = append(e.Sends, e.Sends[0]) },
		func(e *replica.Effects, _ *replica.Status) { e.Notes[0].Args[1] = uint64(2) },
		func(_ *replica.Effects, v *replica.Status) { v.Reasons[0].Why = health.WhySlow },
		func(_ *replica.Effects, v *replica.Status) { v.Counters["a"] = 2 },
		func(_ *replica.Effects, v *replica.Status) { v.First, v.Last = 1, 0 },
		func(_ *replica.Effects, v *replica.Status) { v.First, v.Last = 0, 1 },
	} {
		d := sum(change)
		if was, ok := seen[d]; ok {
			t.Errorf("changes %d and %d give the same sum", was, i)
		}
		seen[d] = i
	}
}

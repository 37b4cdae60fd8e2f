package stamps

import (
	"errors"
	"math"
	"testing"
	"time"
)

func TestTimeFindsItsPlaceOrIsRefused(t *testing.T) {
	const now, end = 1000, math.MaxUint64
	refused := Span{}
	for name, c := range map[string]struct {
		times []float64 // in seconds, of the numbers from 1
		at    float64
		want  Span
	}{
		"in order":                          {[]float64{10, 20, 30}, 25, Span{2, 3}},
		"before all":                        {[]float64{10, 20}, 5, Span{0, 1}},
		"after all":                         {[]float64{10, 20}, 25, Span{2, end}},
		"a new master lags a little":        {[]float64{10, 20.5, 19.9, 30}, 20, Span{1, 2}},
		"a later record is dated earlier":   {[]float64{100, 200, 50, 300}, 150, refused},
		"the last record before is behind":  {[]float64{100, 200, 50, 300}, 250, refused},
		"the first record after is ahead":   {[]float64{100, 900, 300}, 200, refused},
		"long after a clock was behind":     {[]float64{100, 200, 50, 300, 400}, 350, Span{4, 5}},
		"before a clock was ahead":          {[]float64{100, 200, 900, 300}, 150, Span{1, 2}},
		"after a record from the future":    {[]float64{100, 9000, 300, 400}, 350, Span{3, 4}},
		"next to a record from the future":  {[]float64{100, 9000, 300}, 200, refused},
		"the last record is in the future":  {[]float64{100, 9000}, 200, refused},
		"the present, whatever came before": {[]float64{200, 50, 9000}, now, Span{3, end}},
		"just before the latest record":     {[]float64{10, now - 0.1}, now - 0.2, Span{1, 2}},
	} {
		at := func(seconds float64) time.Time { return time.UnixMilli(int64(1000 * seconds)) }
		var list []Stamp
		for i, seconds := range c.times {
			list = append(list, Stamp{uint64(i + 1), at(seconds)})
		}
		got, err := Place(list, at(c.at), at(now), time.Time.String)
		if got != c.want || errors.Is(err, ErrOutOfOrder) != (c.want == refused) {
			t.Errorf("%s: %v, %v; want %v", name, got, err, c.want)
		}
	}
}

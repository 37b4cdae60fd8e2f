package standby

import (
	"encoding/json"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

// What release 0.4.0 stores must be read without a loss. Never change these texts.
func TestStoredFormsStayReadable(t *testing.T) {
	const (
		id     = `"7734ef8f-a3e4-f6a3-2dce-e518f6c61135"`
		moment = `{"volume":` + id + `,"seq":11,"sum":17678440805851983101,"time":946684820002000000}`
	)
	for text, into := range map[string]any{
		`{"seq":15,"phase":"following","began":3,"ended":2,"family":` + id + `,"generation":1,"activated":5,` +
			`"source":{"archive":"2e78eb99a1612fee","volume":` + id + `,"name":"db","since":4,"removed":true,"options":{"iops":"off"}},` +
			`"has":` + moment + `,"stretch":{"from":` + moment + `,"upto":` + moment + `,"rollback":"undo"},` +
			`"successor":{"volume":` + id + `,"cluster":"two","generation":2,"activated":6,"spared":["vm"]}}`: new(writers.Standby),
		`{"follow":{"id":"2e78eb99a1612fee","version":2,"url":"file:///a","key_file":"/k","patterns":["db-*"],"copies":2,"stopped":true}}`: new(directory.Entry),
		// From 0.6.0.
		`{"seq":15,"family":` + id + `,"rebuilt":{"volume":` + id + `,"proven":9}}`: new(writers.Standby),
		// From 0.5.0.
		`{"seq":15,"phase":"following","family":` + id + `,"source":{"archive":"2e78eb99a1612fee","volume":` + id + `,"name":"db","renamed":"web"}}`: new(writers.Standby),
		`{"follow":{"id":"2e78eb99a1612fee","version":2,"url":"file:///a","findings":{"number":3,` +
			`"unmet":[{"name":"db","source":` + id + `,"standby":` + id + `,"why":"the rename is under way"}],"omitted":1,"spare":[` + id + `]}}}`: new(directory.Entry),
	} {
		err := json.Unmarshal([]byte(text), into)
		if again, _ := json.Marshal(into); err != nil || string(again) != text {
			t.Errorf("%s\nis read as %s, %v", text, again, err)
		}
	}
	const birth = "2e78eb99a1612fee,7734ef8f-a3e4-f6a3-2dce-e518f6c61135,b47878df-93bd-b52a-e3c2-8f7fc5d1de2c,3"
	if s := writers.Born(birth); s.Birth() != birth || !s.IsStandby() || s.Generation != 3 {
		t.Errorf("%s is read as %+v", birth, s)
	}
}

package writers

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// script returns the records that the words describe. A write or a detach belongs to the last attach.
func script(t *testing.T, words []string) (recs []*record.Record) {
	var last record.Pos
	var gen record.Seq
	var clientMap ClientMap
	command := func(b Command, s *Standby) *record.Record {
		return MarkPayload{Detach: true, Command: &b, Standby: s}.Record()
	}
	phase := func(p Phase) *Standby {
		s := Standby{}
		if clientMap.Standby != nil {
			s = *clientMap.Standby
		}
		s.Phase = p
		return &s
	}
	for _, word := range words {
		var r *record.Record
		attach := func(identity string, takeover bool) {
			r, gen = MarkPayload{Identity: identity, Takeover: takeover}.Record(), last.Seq+1
		}
		switch verb, name, _ := strings.Cut(strings.TrimSuffix(word, "*"), ":"); verb {
		case "client":
			attach(name, false)
		case "passive":
			r, gen = MarkPayload{Identity: name, Takeover: true, Passive: true}.Record(), last.Seq+1
		case "bar":
			r = MarkPayload{Detach: true, Command: new(BarsFor([]string{name}).Mark())}.Record()
		case "writes":
			r = MarkPayload{Detach: true, Writes: gen}.Record()
		case "own":
			attach(map[string]string{"rollback": RollbackIdentity, "init": InitIdentity, "import": ImportIdentity, "follower": FollowerIdentity}[name], true)
		case "job":
			attach((&Job{Kind: JobRestore, Server: record.MustServerID("a"), ID: "1", Done: name == "done"}).Identity(), true)
		case "write":
			r = record.NewZero(0, 512)
			r.Attachment = uint64(gen)
		case "detach":
			r = MarkPayload{Detach: true}.Record()
			r.Attachment = uint64(gen)
		case "back":
			r = command(Command{Name: name, RollbackTo: 1}, nil)
		case "done":
			r = command(Command{Name: name, Done: true}, nil)
		case "remove":
			r = command(Command{Name: name, Remove: true}, nil)
		case "snapshot":
			r = command(Command{Name: name}, nil)
		case "load":
			r = command(BeginLoad(), nil)
		case "loaded":
			writer, _ := strconv.Atoi(name)
			r = command(EndLoad(record.Seq(writer)), nil)
		case "follow":
			r = command(NoCommand, phase(Following))
		case "activating":
			r = command(Command{Name: name, RollbackTo: 1}, phase(Activating))
		case "active":
			r = command(NoCommand, phase(Active))
		default:
			t.Fatalf("unknown word %q", word)
		}
		r.Volume = record.VolumeID{1}
		r.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, last, 1)
		last, recs = r.Pos(), append(recs, r)
		if c, ok := ChangeOf(r); ok {
			clientMap.Apply(&c, false)
		}
	}
	return recs
}

// A star marks the records after which the volume has no moment. The table, which goes forwards, and the search, which goes
// backwards, must agree on them.
func TestNumbersBetweenTheMarksAreNoMoments(t *testing.T) {
	for name, text := range map[string]string{
		"a rollback":                        "client:vm write back:u own:rollback* write* detach* done:u client:vm write",
		"a rollback that a master finishes": "back:u own:rollback* write* detach* own:rollback* write* done:u",
		"a superseded rollback":             "back:u own:rollback* write* back:v* done:u* own:rollback* write* remove:v",
		"a client called rollback":          "client:rollback write detach",
		"an init":                           "load own:init* write* loaded:2 detach client:vm write",
		"an interrupted init":               "load own:init* write* detach* load* own:init* write* loaded:6",
		"the late end of an earlier init":   "load own:init* write* load* own:init* loaded:2* write* loaded:5",
		"a client after half an init":       "load own:init* write* detach* client:vm write",
		"a rollback of half an init":        "load own:init* write* back:u* own:rollback* write* remove:u",
		"a fence after half a restore":      "job own:init* write* passive:vm* detach* job* own:init* write* job:done",
		"a takeover that writes":            "load own:init* write* passive:vm* writes write write detach",
		"an init of 0.4.0":                  "own:init write* write* detach client:vm",
		"an import":                         "own:import write* own:import* write* detach",
		"an import whose detach was lost":   "own:import write* write* snapshot:s snapshot:t client:vm write",
		"a removal during an import":        "own:import write* remove:s* write* detach",
		"a restore":                         "job detach* own:init* write* detach* own:init* write* detach* job:done detach",
		"a time as a standby":               "client:vm write follow own:follower* follow* write* follow* active client:vm write",
		"two of them":                       "follow own:follower* write* active client:vm write follow own:follower* follow* write*",
		"an activation in a stretch":        "follow own:follower* write* activating:m* own:rollback* write* remove:m* active",
	} {
		words := strings.Fields(text)
		recs := script(t, words)
		var clientMap ClientMap
		for i, r := range recs {
			if c, ok := ChangeOf(r); ok {
				clientMap.Apply(&c, false)
			}
			found, sure, err := FillAt(r.Seq, 0, func(seq record.Seq) (*record.Record, error) { return recs[seq-1], nil })
			want := strings.HasSuffix(words[i], "*")
			if now := clientMap.Fills.Now(); found.Hides(r.Seq) != want || found.Span != now.Span || found.Unseen || !sure || err != nil {
				t.Errorf("%s, after %d (%s): the search finds %+v (%v, %v), and the table has %+v", name, r.Seq, words[i], found, sure, err, now)
			}
		}
	}
}

func TestSearchReadsFewRecordsAndAdmitsALostStart(t *testing.T) {
	recs := script(t, strings.Fields("client:vm write back:u own:rollback"+strings.Repeat(" write", 1000)))
	for first, unseen := range map[record.Seq]bool{1: false, 4: true} {
		reads := 0
		f, _, _ := FillAt(record.Seq(len(recs)), 0, func(seq record.Seq) (*record.Record, error) {
			if reads++; seq < first {
				return nil, nil
			}
			return recs[seq-1], nil
		})
		if f.Kind != FillRollback || f.Unseen != unseen || reads > 5 {
			t.Errorf("with the records from %d on: %+v after %d reads", first, f, reads)
		}
	}
}

func TestClientMapKeepsOnlyTheNewestFills(t *testing.T) {
	var clientMap ClientMap
	for _, r := range script(t, strings.Fields(strings.Repeat("back:u done:u ", 2*endedMax))) {
		c, _ := ChangeOf(r)
		clientMap.Apply(&c, false)
	}
	if list := clientMap.Fills.Spans(); len(list) != endedMax || list[endedMax-1].Ended != 4*endedMax {
		t.Errorf("got %+v", list)
	}
}

func TestSnapshotAfterAnImportWhoseDetachWasLostStaysWhole(t *testing.T) {
	var clientMap ClientMap
	for _, r := range script(t, strings.Fields("own:import snapshot:s snapshot:t client:vm")) {
		c, _ := ChangeOf(r)
		clientMap.Apply(&c, false)
	}
	for _, seq := range []record.Seq{2, 3} {
		if by, spoiled := clientMap.Fills.Spoil(seq); spoiled {
			t.Errorf("the snapshot at %d is spoiled by %+v", seq, by)
		}
	}
}

// Never change these texts.
func TestStoredFillsStayReadable(t *testing.T) {
	for text, into := range map[string]any{
		`{"identity":"vm","passive":true}`:                                       new(MarkPayload),
		`{"detach":true,"writes":7}`:                                             new(MarkPayload),
		`{"AsOf":9,"Size":512,"Entries":null,"Passive":[7]}`:                     new(ClientMap),
		`{"detach":true,"bookmark":{"name":"","done":true,"load":{}}}`:           new(MarkPayload),
		`{"detach":true,"bookmark":{"name":"","done":true,"load":{"writer":7}}}`: new(MarkPayload),
		`{"open":{"kind":"standby","began":9,"began_at":5,"unseen":true,"rollback":"u","standby":true,"marked":true,"writer":11},` +
			`"ended":[{"kind":"load","began":2,"began_at":1,"ended":8,"ended_at":4}]}`: new(Fills),
		`{"rollback":"u","fill":{"kind":"rollback","began":9,"began_at":5,"rollback":"u"}}`: new(DirtyInterval),
		`{"fill":{"kind":"load","began":9,"began_at":5,"writer":9,"import":true}}`:          new(DirtyInterval),
	} {
		err := json.Unmarshal([]byte(text), into)
		if again, _ := json.Marshal(into); err != nil || string(again) != text {
			t.Errorf("%s\nis read as %s, %v", text, again, err)
		}
	}
}

// Bug: a client called rollback was overlooked by a command that no client may meet.
func TestClientCalledRollbackCountsAsAttached(t *testing.T) {
	clientMap := ClientMap{Entries: []Entry{{Identity: RollbackIdentity, Gen: 5}}}
	if clientMap.AttachedAfter(4) == "" {
		t.Error("the client is overlooked")
	}
	if clientMap.Rollback = new(Rollback); clientMap.AttachedAfter(4) != "" {
		t.Error("the running rollback counts as a client")
	}
}

func TestOnlyAClientThatHasLeftWithoutAWriteIsNoWriter(t *testing.T) {
	for text, want := range map[string]bool{
		"load passive:vm":                          true,
		"load passive:vm detach":                   false,
		"load passive:vm passive:vm passive:other": false,
		"bar:vm":                           false,
		"bar:vm load passive:vm detach":    false,
		"client:vm bar:vm":                 true,
		"load passive:vm writes detach":    true,
		"load passive:vm client:vm detach": true,
		"client:vm load passive:vm detach": true,
	} {
		var clientMap ClientMap
		for _, r := range script(t, strings.Fields(text)) {
			c, _ := ChangeOf(r)
			clientMap.Apply(&c, false)
		}
		gens := clientMap.Generations()
		if _, listed := gens["vm"]; listed != want {
			t.Errorf("%s: the writers are %v", text, gens)
		}
	}
}

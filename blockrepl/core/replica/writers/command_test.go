package writers

import "testing"

func TestCommandsKeepTheirStoredForm(t *testing.T) {
	for want, c := range map[string]Command{
		`{"name":"a","keep":1,"hold":true,"source":2,"taken":3}`:               Snapshot{Name: "a", Keep: 1, Hold: true, Source: 2, Taken: 3}.Mark(),
		`{"name":"a","remove":true,"unless_held":true}`:                        Snapshot{Name: "a", Remove: true, UnlessHeld: true}.Mark(),
		`{"name":"a","load":{"writer":4}}`:                                     Snapshot{Name: "a"}.EndingLoad(4),
		`{"name":"","done":true,"hold":true,"existing":"a"}`:                   ChangeHold("a", true, false),
		`{"name":"","done":true,"hold":true,"admin_hold":true,"existing":"a"}`: ChangeHold("a", true, true),
		`{"name":"a","back":5,"accept_loss":true}`:                             Rollback{Name: "a", To: 5, AcceptLoss: true}.Begin(),
		`{"name":"a","done":true}`:                                             Rollback{Name: "a"}.End(),
		`{"name":"a","remove":true}`:                                           Rollback{Name: "a", Mixed: true}.End(),
		`{"name":"","done":true,"load":{}}`:                                    BeginLoad(),
	} {
		want = `{"detach":true,"bookmark":` + want + `}`
		if got := string(encode(MarkPayload{Detach: true, Command: &c})); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

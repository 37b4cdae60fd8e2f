package iscsi

import (
	"crypto/md5"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

var mutualSecret = client.ShareSecret{User: "user", Password: "secretsecret", TargetUser: "target", TargetPassword: "anothersecret"}

// ask sends a request whose keys are separated by spaces, and returns the reply.
func (e end) ask(opcode, flags byte, keys string) pdu {
	e.t.Helper()
	e.send(newPDU(opcode, flags, 7, strings.ReplaceAll(keys+" ", " ", "\x00")))
	reply, err := readShort(e, opcode|0x20)
	must(e.t, err)
	return reply
}

func beginDiscovery(t *testing.T, secret client.ShareSecret, initiator string) (end, pdu) {
	r := startRelay(t, patient)
	share := testShare()
	share.Secret = secret
	r.share.Store(&share)
	e := r.connect()
	return e, e.ask(opLoginRequest, 0x81, "SessionType=Discovery AuthMethod=CHAP,None InitiatorName="+initiator)
}

func md5Response(keys map[string]string, password string) []byte {
	id, _ := strconv.Atoi(keys["CHAP_I"])
	sum := md5.Sum(append(append([]byte{byte(id)}, password...), parseBinary(keys["CHAP_C"])...))
	return sum[:]
}

func (e end) wantTargets(want map[string]string) {
	e.t.Helper()
	if reply := e.ask(opLoginRequest, 0x87, "HeaderDigest=CRC32C,None"); !reply.completesLogin() || reply.keys()["HeaderDigest"] != "None" {
		e.t.Fatalf("the login ends with %q", reply)
	}
	if got := e.ask(opTextRequest, finalFlag, "SendTargets=All").keys(); !maps.Equal(got, want) {
		e.t.Errorf("got the targets %v, want %v", got, want)
	}
	e.ask(opLogoutRequest, finalFlag, "")
	e.expectEnd()
}

var theTarget = map[string]string{"TargetName": "iqn.2026-01.test.share:vm1", "TargetAddress": "10.77.0.200:3260,1"}

// Bug: XCP-ng sends the share's secret in its discovery too, and was refused.
func TestDiscoveryWithTheSharesSecretListsTheTarget(t *testing.T) {
	e, first := beginDiscovery(t, mutualSecret, strings.ToUpper(alice))
	if first[1] != 0 || first.keys()["AuthMethod"] != "CHAP" {
		t.Fatalf("the first reply is %q", first)
	}
	response := md5Response(e.ask(opLoginRequest, 0, "CHAP_A=99,5,7").keys(), "secretsecret")
	got := e.ask(opLoginRequest, 0x81, "CHAP_N=user CHAP_I=65 CHAP_C=0x4243 CHAP_R=0b"+base64.StdEncoding.EncodeToString(response)).keys()
	if want := fmt.Sprintf("0x%x", md5.Sum([]byte("AanothersecretBC"))); got["CHAP_N"] != "target" || got["CHAP_R"] != want {
		t.Errorf("the target's proof is %v, want %s", got, want)
	}
	e.wantTargets(theTarget)
}

func TestDiscoveryOfAShareWithoutASecretNeedsNone(t *testing.T) {
	for initiator, want := range map[string]map[string]string{alice: theTarget, "iqn.2026-01.test.client:carol": nil} {
		e, _ := beginDiscovery(t, client.ShareSecret{}, initiator)
		e.wantTargets(want)
	}
}

func TestFailedDiscoveryRevealsNothing(t *testing.T) {
	wantRefusal := func(name string, e end, reply pdu, want uint16) {
		if got := binary.BigEndian.Uint16(reply[36:]); got != want || reply.dataBytes() != 0 {
			t.Errorf("%s: got status %#x with %v, want %#x", name, got, reply.keys(), want)
		}
		e.expectEnd()
	}
	for name, c := range map[string]struct{ user, password, challenge string }{
		"wrong user":             {"other", "secretsecret", "0x01"},
		"wrong secret":           {"user", "wrongwrongwrong", "0x01"},
		"malformed challenge":    {"user", "secretsecret", "0xzz"},
		"the target's challenge": {"user", "secretsecret", ""},
	} {
		e, _ := beginDiscovery(t, mutualSecret, alice)
		keys := e.ask(opLoginRequest, 0, "CHAP_A=5").keys()
		if c.challenge == "" {
			c.challenge = keys["CHAP_C"]
		}
		text := fmt.Sprintf("CHAP_N=%s CHAP_R=0x%x CHAP_I=1 CHAP_C=%s", c.user, md5Response(keys, c.password), c.challenge)
		wantRefusal(name, e, e.ask(opLoginRequest, 0x81, text), authenticationFailed)
	}
	e, first := beginDiscovery(t, mutualSecret, "iqn.2026-01.test.client:carol")
	wantRefusal("another initiator", e, first, authenticationFailed)
	e, _ = beginDiscovery(t, mutualSecret, alice)
	wantRefusal("skipped stage", e, e.ask(opLoginRequest, 0x87, ""), initiatorError)
	e, _ = beginDiscovery(t, mutualSecret, alice)
	e.send(newPDU(opTextRequest, finalFlag, 1, "SendTargets=All\x00"))
	e.expectEnd()
}

func TestKernelInitiatorDiscoversWithTheCurrentSecret(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		r.share.Initiators = []string{"iqn.2026-01.test.client:nobody"}
		r.share.Secret = mutualSecret
		r.start()
		r.addAddress()
		r.startInitiator()
		portal := "iscsiadm -m discoverydb -t st -p " + portalOf(r.share).String()
		r.Shell(`%s -o new
			for pair in authmethod=CHAP username=user password=secretsecret username_in=target password_in=anothersecret; do
				%[1]s -o update -n discovery.sendtargets.auth.${pair%%=*} -v ${pair#*=}
			done`, portal)
		r.want(portal+" --discover", "10.77.0.200:3260,1 "+r.share.Target)
		r.share.Secret.Password = "thenextsecret"
		r.update()
		if succeeds("%s --discover", portal) {
			r.Fatal("a discovery succeeds with the earlier secret")
		}
	})
}

package iscsi

import (
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

// Comes from: relay.go, with a discovery in which the initiator wants CHAP. Does: checks the share's secret, and names the
// share's target. Goes to: the initiator. No byte of such a connection reaches LIO.
//
// LIO has one secret for all discoveries of a host, so it cannot check the secrets of two shares. Rejected: taking CHAP out
// of the initiator's offer, because an initiator may insist on it, and must do so if it wants the target's proof.

// The stages of a login, and the flags beside them (RFC 7143, section 11.12).
const (
	securityStage    = 0
	operationalStage = 1
	fullFeatureStage = 3

	finalFlag     = 0x80 // in a login: go on to the next stage
	continuedFlag = 0x40
)

// The statuses of a failed login (section 11.13.5).
const (
	initiatorError       = 0x0200
	authenticationFailed = 0x0201
)

// isDiscoveryWithCHAP reports whether a connection's first PDU begins a discovery for which LIO would choose CHAP.
func (p pdu) isDiscoveryWithCHAP() bool {
	keys := p.keys()
	methods := strings.Split(keys["AuthMethod"], ",")
	chap := slices.Index(methods, "CHAP")
	return keys["SessionType"] == "Discovery" && chap >= 0 && !slices.Contains(methods[:chap], "None")
}

// discovery is the target's side of one discovery session.
type discovery struct {
	share    *gateway.Share
	admitted bool // the share lists the initiator

	stage         byte
	choseMethod   bool
	challenge     *challenge
	authenticated bool
	replies       uint32 // the next StatSN
	ended         bool
}

// discover answers a session until it ends. The connection's deadline bounds it.
func discover(conn io.ReadWriter, request pdu, share *gateway.Share) (err error) {
	d := discovery{share: share, admitted: slices.Contains(initiatorsOf(*share), strings.ToLower(request.keys()["InitiatorName"]))}
	for {
		if _, err := conn.Write(d.answer(request)); err != nil || d.ended {
			return err
		}
		if request, err = readShort(conn, opLoginRequest, opTextRequest, opLogoutRequest); err != nil {
			return err
		}
	}
}

// answer returns the reply to a request. A request that is out of place gets none, and ends the session.
func (d *discovery) answer(request pdu) pdu {
	switch loggedIn := d.stage == fullFeatureStage; {
	case !loggedIn && request.opcode() == opLoginRequest:
		return d.logIn(request)
	case loggedIn && request.opcode() == opTextRequest:
		const noFurtherPart = 0xffffffff
		reply := d.replyTo(request, opTextResponse, finalFlag, d.targets(request.keys()["SendTargets"]))
		binary.BigEndian.PutUint32(reply[20:], noFurtherPart)
		return reply
	case loggedIn && request.opcode() == opLogoutRequest:
		d.ended = true
		return d.replyTo(request, opLogoutResponse, finalFlag, nil)
	}
	d.ended = true
	return nil
}

func (d *discovery) logIn(request pdu) pdu {
	stage := request[1] >> 2 & 3
	next := request[1] & 3
	goesOn := request[1]&finalFlag != 0
	if stage != d.stage || request[1]&continuedFlag != 0 || goesOn && (next == stage || next != operationalStage && next != fullFeatureStage) {
		return d.refuse(request, initiatorError)
	}
	var keys []string
	if stage == securityStage {
		var ok bool
		keys, ok = d.authenticate(request.keys())
		if !ok {
			return d.refuse(request, authenticationFailed)
		}
	} else {
		keys = negotiate(request.keys())
	}
	flags := stage << 2
	if goesOn && d.authenticated {
		flags |= finalFlag | next
		d.stage = next
	}
	reply := d.replyTo(request, opLoginResponse, flags, keys)
	if d.stage == fullFeatureStage {
		binary.BigEndian.PutUint16(reply[14:], 1) // the session's handle, which must not be 0
	}
	return reply
}

// authenticate takes the next step of the security stage.
func (d *discovery) authenticate(keys map[string]string) (answers []string, ok bool) {
	switch {
	case d.authenticated:
	case d.share.Secret.User == "":
		d.authenticated = slices.Contains(strings.Split(keys["AuthMethod"], ","), "None")
		answers = []string{"AuthMethod=None"}
	case !d.admitted: // as at a login, a stranger cannot try secrets
	case !d.choseMethod:
		d.choseMethod = true
		return []string{"AuthMethod=CHAP"}, true
	case d.challenge == nil:
		d.challenge = newChallenge(keys["CHAP_A"])
		if d.challenge != nil {
			return d.challenge.keys(), true
		}
	default:
		answers, d.authenticated = d.challenge.verify(keys, d.share.Secret)
	}
	return answers, d.authenticated
}

// negotiate answers the keys of the operational stage (section 13).
func negotiate(offers map[string]string) (answers []string) {
	for _, key := range slices.Sorted(maps.Keys(offers)) {
		value := "NotUnderstood"
		switch key {
		case "InitiatorName", "InitiatorAlias", "TargetName", "SessionType": // declarations get no answer
			continue
		case "HeaderDigest", "DataDigest":
			value = "Reject"
			if slices.Contains(strings.Split(offers[key], ","), "None") {
				value = "None"
			}
		case "MaxRecvDataSegmentLength":
			value = fmt.Sprint(loginTextBytesMax)
		case "DefaultTime2Wait":
			value = offers[key]
		case "DefaultTime2Retain", "ErrorRecoveryLevel":
			value = "0"
		case "IFMarker", "OFMarker":
			value = "No"
		case "MaxConnections", "InitialR2T", "ImmediateData", "MaxBurstLength", "FirstBurstLength", "MaxOutstandingR2T", "DataPDUInOrder", "DataSequenceInOrder":
			value = "Irrelevant"
		}
		answers = append(answers, key+"="+value)
	}
	return answers
}

// targets answers SendTargets. The answer fits the 512 bytes that every initiator accepts.
func (d *discovery) targets(wanted string) []string {
	if !d.admitted || wanted != "All" && !strings.EqualFold(wanted, d.share.Target) {
		return nil
	}
	return []string{"TargetName=" + d.share.Target, fmt.Sprintf("TargetAddress=%s,1", portalOf(*d.share))}
}

func (d *discovery) refuse(request pdu, status uint16) pdu {
	d.ended = true
	reply := d.replyTo(request, opLoginResponse, 0, nil)
	binary.BigEndian.PutUint16(reply[36:], status)
	return reply
}

func (d *discovery) replyTo(request pdu, opcode, flags byte, keys []string) pdu {
	const immediateFlag = 0x40
	reply := newPDU(opcode, flags, request.task(), strings.Join(append(keys, ""), "\x00"))
	nextCommand := binary.BigEndian.Uint32(request[24:])
	if request.isLogin() {
		copy(reply[8:14], request[8:]) // the initiator's name for the session
	} else if request[0]&immediateFlag == 0 {
		nextCommand++
	}
	binary.BigEndian.PutUint32(reply[24:], d.replies)
	binary.BigEndian.PutUint32(reply[28:], nextCommand)
	binary.BigEndian.PutUint32(reply[32:], nextCommand+1)
	d.replies++
	return reply
}

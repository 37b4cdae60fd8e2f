package iscsi

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// registration is the key of one session, which is known by its initiator's name and its ISID.
type registration struct {
	Initiator string `json:"initiator"`
	// ISID stays the same when an initiator reconnects. If it is "", the registration holds for all the initiator's sessions.
	ISID     string `json:"isid,omitempty"`
	Key      uint64 `json:"key,string"`
	AllPorts bool   `json:"all_ports,omitempty"`
	// Holds is the type of the reservation if this registration holds it, and otherwise 0.
	Holds reservationType `json:"holds,omitempty"`
}

// reservations are all registrations of a share. Invariant: at most one holds the reservation.
type reservations []registration

// reservationType has the values of SPC-4's PERSISTENT RESERVE OUT.
type reservationType uint8

// typeNames are the types as configfs spells them.
var typeNames = map[reservationType]string{
	1: "Write Exclusive Access",
	3: "Exclusive Access",
	5: "Write Exclusive Access, Registrants Only",
	6: "Exclusive Access, Registrants Only",
	7: "Write Exclusive Access, All Registrants",
	8: "Exclusive Access, All Registrants",
}

// isShared reports whether every registration holds the reservation. LIO then treats an arbitrary one as the holder.
func (t reservationType) isShared() bool { return t == 7 || t == 8 }

var isidPattern = regexp.MustCompile(`^[0-9A-Fa-f]{0,15}$`)

func (rs reservations) validate() error {
	holders := 0
	for _, r := range rs {
		if !namePattern.MatchString(r.Initiator) || !isidPattern.MatchString(r.ISID) || r.Key == 0 || r.Holds != 0 && typeNames[r.Holds] == "" {
			return fmt.Errorf("invalid registration %#v", r)
		}
		if r.Holds != 0 {
			holders++
		}
	}
	if holders > 1 {
		return errors.New("the reservation has several holders")
	}
	return nil
}

// holder returns the registration that holds the reservation, or the zero value.
func (rs reservations) holder() registration {
	for _, r := range rs {
		if r.Holds != 0 {
			return r
		}
	}
	return registration{}
}

// without returns what remains when some initiators unregister.
func (rs reservations) without(leaves func(initiator string) bool) reservations {
	rest := slices.DeleteFunc(slices.Clone(rs), func(r registration) bool { return leaves(r.Initiator) })
	if held := rs.holder().Holds; held.isShared() && len(rest) > 0 && rest.holder().Holds == 0 {
		rest[0].Holds = held
	}
	return rest
}

// options returns the registration as the attribute res_aptpl_metadata takes it.
func (r registration) options(t target) string {
	text := fmt.Sprintf("initiator_fabric=iSCSI,initiator_node=%s,sa_res_key=%d,mapped_lun=0,"+
		"target_fabric=iSCSI,target_node=%s,tpgt=1,target_lun=0", r.Initiator, r.Key, t)
	if r.ISID != "" {
		text += ",initiator_sid=" + r.ISID
	}
	if r.AllPorts {
		text += ",res_all_tg_pt=1"
	}
	if r.Holds != 0 {
		// LIO writes "08", but would read that as an octal number.
		text += fmt.Sprintf(",res_holder=1,res_type=%d,res_scope=0", uint8(r.Holds))
	}
	return text
}

// parseFile reads one version of LIO's file of reservations. Each registration there is a list of NAME=VALUE lines,
// between the lines "PR_REG_START: N" and "PR_REG_END: N".
func parseFile(text string) (reservations, error) {
	text = strings.TrimSuffix(text, "\n")
	if text == "No Registrations or Reservations" {
		return nil, nil
	}
	var all reservations
	var fields map[string]string // nil between registrations
	for line := range strings.SplitSeq(text, "\n") {
		name, value, isField := strings.Cut(line, "=")
		switch {
		case fields == nil && line == fmt.Sprint("PR_REG_START: ", len(all)):
			fields = map[string]string{}
		case fields != nil && line == fmt.Sprint("PR_REG_END: ", len(all)):
			r, err := registrationOf(fields)
			if err != nil {
				return nil, err
			}
			all = append(all, r)
			fields = nil
		case fields != nil && isField:
			fields[name] = value
		default:
			return nil, fmt.Errorf("unexpected line %q", line)
		}
	}
	if fields != nil {
		return nil, errors.New("the last registration is incomplete")
	}
	return all, all.validate()
}

func registrationOf(fields map[string]string) (registration, error) {
	key, err := strconv.ParseUint(fields["sa_res_key"], 10, 64)
	r := registration{Initiator: fields["initiator_node"], ISID: fields["initiator_sid"], Key: key}
	r.AllPorts = fields["res_all_tg_pt"] != "0"
	if err != nil || fields["res_holder"] == "0" {
		return r, err
	}
	held, err := strconv.ParseUint(fields["res_type"], 16, 8)
	r.Holds = reservationType(held)
	return r, err
}

// session returns the registration's session as configfs spells it.
func (r registration) session() string {
	if r.ISID == "" {
		return r.Initiator
	}
	return r.Initiator + ",i,0x" + r.ISID
}

// view is what configfs shows of the reservations that LIO enforces.
type view struct {
	keys       []string // for each registration "SESSION Key: 0xKEY"
	mayBeCut   bool     // configfs shows one page at most, which is some 30 registrations
	holder     string   // the session that holds the reservation, or ""
	typeName   string   // of the reservation, or ""
	writesFile bool     // LIO writes its file when the reservation changes
}

// parseView reads the attributes res_pr_registered_i_pts, res_holder, res_pr_type and res_aptpl_active.
func parseView(registered, holder, typeName, active string, pageBytes int) view {
	const lineBytesMax = 384
	v := view{mayBeCut: len(registered)+lineBytesMax >= pageBytes, writesFile: strings.HasSuffix(active, "Activated")}
	for line := range strings.Lines(registered) {
		if _, rest, ok := strings.Cut(line, " Node: "); ok {
			key, _, _ := strings.Cut(rest, " PRgen: ")
			v.keys = append(v.keys, key)
		}
	}
	_, v.typeName, _ = strings.Cut(typeName, "Reservation Type: ")
	if strings.HasPrefix(holder, "SPC-3 ") {
		_, v.holder, _ = strings.Cut(holder, " Initiator: ")
	}
	return v
}

// shows reports whether LIO enforces these reservations, as far as the view can tell, and will report their next change.
func (v view) shows(rs reservations) bool {
	holder := rs.holder()
	switch {
	case len(v.keys) > 0 && !v.writesFile:
		return false
	case len(v.keys) != len(rs) && !v.mayBeCut:
		return false
	case v.typeName != typeNames[holder.Holds], v.holder != holder.session() && !holder.Holds.isShared():
		return false
	}
	keys := map[string]bool{}
	for _, r := range rs {
		keys[fmt.Sprintf("%s Key: 0x%016x", r.session(), r.Key)] = true
	}
	return !slices.ContainsFunc(v.keys, func(key string) bool { return !keys[key] })
}

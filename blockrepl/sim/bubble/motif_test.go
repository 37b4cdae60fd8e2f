package bubble

import "time"

// A motif is a few actions that belong together. The seed chooses their commands, faults, servers and times.

func oneCommand(d *dealer) {
	d.add(action{do: d.command(), after: d.about(time.Second), how: d.oneOf(manners...)})
}

// underFault types commands during a fault, often at its victim.
func underFault(d *dealer) {
	d.add(action{do: d.fault(), after: d.about(time.Second), at: d.anyone(), lasts: d.about(10 * time.Second)})
	for range 1 + d.IntN(3) {
		d.add(action{do: d.command(), after: d.about(time.Second), at: d.oneOf("", "", "victim"), how: d.oneOf(manners...)})
	}
}

// hitMidway strikes while a command runs.
func hitMidway(d *dealer) {
	d.add(action{do: d.command(), after: d.about(2 * time.Second), at: d.anyone(), how: beside})
	d.add(action{do: d.fault(), after: d.about(6 * d.delay), at: d.oneOf("typist", "master", "slave"), lasts: d.about(4 * time.Second)})
	if d.IntN(2) == 0 { // the operator tries again
		again := d.actions[len(d.actions)-2]
		again.how, again.at, again.after = "", "", d.about(4*time.Second)
		d.actions = append(d.actions, again)
	}
}

func hitPopulate(d *dealer) {
	d.add(action{do: "crash-in", with: "refill", at: d.oneOf("master", "slave"), lasts: 3*time.Second + d.about(2*time.Second)})
	d.add(action{do: d.command(), how: d.oneOf("", repeated)})
}

func twoAtOnce(d *dealer) {
	d.add(action{do: d.command(), after: d.about(time.Second), how: beside})
	d.add(action{do: d.command(), after: d.about(d.delay)})
}

func twoFaults(d *dealer) {
	for range 2 {
		d.add(action{do: d.fault(), after: d.about(2 * time.Second), at: d.anyone(), lasts: d.about(6 * time.Second)})
	}
	d.add(action{do: "advice", after: d.about(4 * time.Second)})
}

// lastingFault outlasts heal_after.
func lastingFault(d *dealer) {
	d.add(action{do: d.fault(), at: d.anyone()})
	d.add(action{do: d.command(), after: fleetHealAfter + d.about(4*time.Second)})
	d.add(action{do: "advice", after: d.about(4 * time.Second)})
}

// lostMember takes a member away until it is replaced, and may disturb the healing.
func lostMember(d *dealer) {
	for range d.IntN(3) {
		d.add(action{do: d.command(), after: d.about(time.Second)})
	}
	if d.IntN(3) == 0 {
		d.add(action{do: "tight"})
	}
	lost := action{do: d.oneOf("crash", "crash", "crash", "fill", "hang", "crash-loop"), after: d.about(2 * time.Second), at: d.oneOf("master", "slave", "")}
	if d.IntN(6) == 0 { // it returns at about the time of its replacement
		lost.lasts = fleetHealAfter + d.about(3*time.Second)
	}
	d.add(lost)
	switch d.IntN(5) {
	case 0:
		d.add(action{do: "hang"})
	case 1:
		d.add(action{do: "restart"})
	case 2, 3:
		d.add(action{do: "move"})
		d.add(action{do: d.fault(), after: d.about(peerTimeout / 8), at: d.oneOf("newcomer", "newcomer", "master"), lasts: d.about(15 * time.Second)})
	}
	d.add(action{do: "verdict"})
	d.add(action{do: "calm"})
}

func failingDrive(d *dealer) {
	lasts := d.about([]time.Duration{2 * peerTimeout, fleetHealAfter}[d.IntN(2)])
	d.add(action{do: "drive", at: d.oneOf("master", "slave"), lasts: lasts})
	d.add(action{do: "calm", after: lasts})
}

// movingDisk drains a disk. In the middle of a move its server loses power, or a drive fails.
func movingDisk(d *dealer) {
	d.add(action{do: "crash-in", with: "disk-move", at: d.oneOf("master", "slave"), lasts: 3 * time.Second})
	d.add(action{do: "disk-drain", with: "victim"})
	if d.IntN(2) == 0 {
		d.add(action{do: "disk-drain", after: 4 * time.Second, how: beside})
		d.add(action{do: "drive", with: "fail", after: d.about(4 * d.delay), at: "victim", lasts: d.about(fleetHealAfter)})
	}
}

// followedWriter cuts a server's power right after the master has followed its writer.
func followedWriter(d *dealer) {
	d.add(action{do: "follow"})
	d.add(action{do: "crash", at: d.oneOf("master", "master", "slave"), lasts: d.about(3 * time.Second)})
}

// lateReturn brings a server back after its volumes have moved, changed their names and expired.
func lateReturn(d *dealer) {
	d.add(action{do: "crash", at: "slave"})
	d.add(action{do: "wait", after: time.Duration(d.IntN(3)) * fleetHealAfter})
	for range 4 {
		oneCommand(d)
	}
	d.add(action{do: "expire"})
}

// rotting damages copies, and may then move the volume.
func rotting(d *dealer) {
	switch first := d.oneOf("rot", "rot", "rot", "rot-file", "doom"); first {
	case "rot-file":
		d.add(action{do: "rot", at: "slave"})
		d.add(action{do: first, at: d.oneOf("victim", "master"), lasts: time.Second})
	default:
		d.add(action{do: first, at: "slave"})
		d.add(action{do: "rot", at: d.oneOf("master", "slave")})
	}
	switch d.IntN(4) {
	case 0:
		d.add(action{do: "drain"})
	case 1:
		d.add(action{do: "crash", at: d.oneOf("master", "slave")})
		d.add(action{do: "wait", after: 2 * fleetHealAfter})
	}
	d.add(action{do: "calm", after: d.about(2 * time.Second)})
}

// troubledDoor freezes or cuts off the server of a client, while others fail.
func troubledDoor(d *dealer) {
	for range 3 {
		d.volume = d.IntN(4)
		d.add(action{do: d.oneOf("freeze", "freeze", "isolate"), after: d.about(3 * time.Second), at: "door", lasts: 4*time.Second + d.about(4*time.Second)})
	}
	d.add(action{do: d.fault(), after: d.about(3 * time.Second), at: "master", lasts: d.about(4 * time.Second)})
	d.add(action{do: "wait", after: 6 * time.Second})
}

// missedMove moves a copy while the client's door is frozen. The new master is down when the door wakes up, for longer
// than the door tolerates refusals.
func missedMove(d *dealer) {
	d.volume = int(local)
	d.add(action{do: "calm"})
	d.add(action{do: "freeze", at: "door", lasts: 9 * time.Second})
	d.add(action{do: "drain"})
	d.add(action{do: "crash", after: 8 * time.Second, at: "master", lasts: 21 * time.Second})
	d.add(action{do: "wait", after: 20 * time.Second})
}

// soleFault strikes once in a cluster at rest, which must go on.
func soleFault(d *dealer) {
	d.add(action{do: "calm"})
	d.add(action{do: d.fault(), at: d.oneOf("master", "slave", "slave")})
	d.add(action{do: "progress", after: d.about(6 * time.Second)})
	d.add(action{do: "bulk"})
	d.add(action{do: "progress", after: 8 * time.Second})
}

// cutOffMidway cuts a server off during a command that is typed there, mostly one that cannot be taken back. The operator
// gives up, and the server returns when the others have gone on.
func cutOffMidway(d *dealer) {
	command := []string{d.command(), "rollback", "rollback", "remove", "rename"}[d.next("cut off", 5)]
	switch command {
	case "rollback":
		d.add(action{do: "snapshot"})
	case "remove":
		d.add(action{do: "create", with: "3"})
		d.volume = -1
	}
	d.add(action{do: command, after: time.Second + d.about(time.Second), at: d.oneOf("master", "master", "master", "slave"), how: beside, lasts: 6 * time.Second})
	if d.IntN(4) > 0 && d.suits("cut-in") {
		d.add(action{do: "cut-in", with: map[bool]string{true: "journal", false: "other"}[command == "rollback"], at: "typist", lasts: 10 * time.Second})
	} else {
		d.add(action{do: "isolate", with: "alone", after: d.upTo(8 * d.delay), at: d.oneOf("typist", "master"), lasts: 10 * time.Second})
	}
	d.add(action{do: "calm", after: 11 * time.Second})
}

// lastGoodCopy takes the only intact copy of a block away until it is replaced. Then all that may go expires.
func lastGoodCopy(d *dealer) {
	d.add(action{do: "calm"})
	for _, at := range []string{"slave", "master", "slave"} {
		d.add(action{do: "rot", with: "cold", at: at})
	}
	away := action{do: "crash", at: "spared", lasts: 2 * fleetHealAfter}
	if d.drives > 0 {
		away.do, away.with = "drive", "unmount"
	}
	d.add(away)
	d.add(action{do: "expire", after: away.lasts + d.about(2*time.Second)})
	d.add(action{do: "calm"})
}

// slowedPair types two commands at two servers, while a third is frozen and makes the first command slow.
func slowedPair(d *dealer) {
	d.add(action{do: "freeze", at: d.oneOf("a", "b", ""), lasts: 3 * time.Second})
	d.add(action{do: d.oneOf("retire", "retire", d.command()), after: d.delay, at: "bystander", how: beside})
	d.add(action{do: "create", with: "named", after: d.upTo(peerTimeout / 2), at: "bystander"})
}

// forgottenName asks for a name that only a server which is cut off, and one which has lost its data, have heard of.
func forgottenName(d *dealer) {
	d.add(action{do: "calm"})
	d.volume = 0
	d.add(action{do: "crash", at: "idle", lasts: 5 * time.Second})
	d.add(action{do: "create", with: "named", after: 3 * time.Second, at: "master"})
	d.add(action{do: "isolate", with: "alone", at: "typist"})
	d.add(action{do: "empty", at: "idle", lasts: 3 * time.Second})
	d.add(action{do: "create", with: "again", after: 7 * time.Second, at: "victim"})
}

// namesakes removes two volumes of one name while a server is away, which is then asked to bring one back.
func namesakes(d *dealer) {
	d.volume = -1
	d.add(action{do: "create", with: "3"})
	d.add(action{do: "crash", after: time.Second, at: "slave", lasts: 9 * time.Second})
	d.add(action{do: "remove", after: 3 * time.Second, at: "master"})
	d.add(action{do: "create", with: "1", at: "typist"})
	d.add(action{do: "remove", after: time.Second, at: "typist"})
	d.add(action{do: "calm", after: 5 * time.Second})
	d.add(action{do: "undelete", at: "victim"})
}

// wrongTime notes a moment before, during or after a wrong clock.
func wrongTime(d *dealer) {
	d.volume = 0
	d.add(action{do: "calm"})
	d.add(action{do: "moment"})
	d.add(action{do: "clock", at: "master", lasts: d.about(8 * time.Second)})
	d.add(action{do: "moment", after: d.about(4 * time.Second)})
	d.add(action{do: "calm", after: d.about(4 * time.Second)})
}

// wrongStart starts a server with a wrong clock, which no peer can correct, and then with the right one.
func wrongStart(d *dealer) {
	d.volume = 1
	d.add(action{do: "clock", at: "master", lasts: 15 * time.Second})
	d.add(action{do: "isolate", with: "alone", at: "victim", lasts: 14 * time.Second})
	d.add(action{do: "crash", at: "victim", lasts: time.Second})
	d.add(action{do: "crash", after: 16 * time.Second, at: "victim", lasts: time.Second})
	d.add(action{do: "calm", after: 15 * time.Second})
}

// overridden types a command with its overrides while one or two servers are in trouble.
func overridden(d *dealer) {
	d.add(action{do: "calm"})
	for range d.IntN(3) {
		d.add(action{do: d.fault(), at: d.anyone()})
	}
	d.add(action{do: d.command(), after: d.about(2 * time.Second), at: d.oneOf("bystander", "victim"), how: overriding})
	d.add(action{do: "calm", after: d.about(2 * time.Second)})
}

// struckAgain takes a server away that is just returning without its data, until it is replaced.
func struckAgain(d *dealer) {
	d.add(action{do: "calm"})
	d.add(action{do: "empty", at: "slave", lasts: 3 * time.Second})
	d.add(action{do: "crash", after: 3*time.Second + 3*d.delay + d.upTo(2*d.delay), at: "victim", lasts: 2 * fleetHealAfter})
	d.add(action{do: "calm", after: 2 * fleetHealAfter})
}

// absentInitialMember creates a volume while a member is away. That returns for a moment, and is then replaced.
func absentInitialMember(d *dealer) {
	d.volume = -1
	d.add(action{do: "calm"})
	d.add(action{do: "crash", at: d.oneOf("a", "b", "c"), lasts: 6 * time.Second})
	d.add(action{do: "create", with: "absent", after: 3 * time.Second, at: "bystander", how: beside})
	d.add(action{do: "crash", after: 3*time.Second + 3*d.delay + d.upTo(3*d.delay/2), at: "victim"})
	d.add(action{do: "member-add", with: "copy", after: 3 * time.Second, at: "typist"})
	d.add(action{do: "member-remove", with: "victim", after: 2 * time.Second, at: "typist"})
	d.add(action{do: "calm", after: time.Second})
}

// replacedInTurn leaves no disk on which the snapshots were taken.
func replacedInTurn(d *dealer) {
	d.add(action{do: "snapshot", with: d.oneOf("plain", held)})
	d.add(action{do: "calm"})
	d.add(action{do: "in-turn"})
	d.add(action{do: "calm"})
}

// churn rewrites much between snapshots, and removes the newest ones.
func churn(d *dealer) {
	n := 2 + d.IntN(2)
	for range n {
		d.add(action{do: "snapshot", with: "plain"})
		d.add(action{do: "bulk"})
	}
	for range n - 1 {
		d.add(action{do: "snapshot-remove", with: "newest"})
	}
	d.add(action{do: "calm"})
}

// unlinked takes open images away, and then restarts all servers.
func unlinked(d *dealer) {
	d.add(action{do: "calm"})
	d.add(action{do: "unlink", at: d.oneOf("master", "slave")})
	d.add(action{do: "blackout", lasts: time.Second})
}

package roster

// KeyStandby is the key of Settings that names the source of a volume which was created as a standby. Later changes of
// the standby's state are in the volume's log; see writers.Standby.
const KeyStandby = "first_standby"

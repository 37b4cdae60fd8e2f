package roster

// KeyStandby is the key of Settings that names the source of a volume which was created as a standby. Its log holds any
// later state; see writers.Standby.
const KeyStandby = "first_standby"

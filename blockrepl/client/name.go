package client

// ValidName reports whether s is a valid volume or cluster name: 1 to 64 letters, digits, dots, dashes and
// underscores, starting with a letter or digit. Volume names become file and NBD export names.
func ValidName(s string) bool {
	if s == "" || len(s) > 64 {
		return false
	}
	for i, c := range []byte(s) {
		letter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		if !letter && (i == 0 || c != '.' && c != '_' && c != '-') {
			return false
		}
	}
	return true
}

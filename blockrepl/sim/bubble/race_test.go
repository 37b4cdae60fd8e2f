//go:build race

package bubble

import "testing"

func TestMain(m *testing.M) {
	m.Run()
	printExemptions()
}

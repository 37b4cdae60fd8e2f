// Package journaltool reads and verifies the journal of a stopped or running server. On a stopped server it also moves
// the journal, and removes a retired volume from it. It prints nothing.
package journaltool

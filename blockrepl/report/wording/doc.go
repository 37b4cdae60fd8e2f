// Package wording words the values of package client for people, so that the terminal, the page and the events say the
// same. It is pure. A text that only one program shows belongs to that program.
package wording

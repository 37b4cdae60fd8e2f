package operation

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// BodyMax bounds the body of a command, in bytes.
const BodyMax = 64 << 10

// ReadBody decodes a request, and rejects unknown fields.
func ReadBody(body io.Reader, into any) error {
	dec := json.NewDecoder(body)
	dec.DisallowUnknownFields()
	if err := dec.Decode(into); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return nil
}

// AnswerOrRefuse sends the report, or the error if there is one.
func AnswerOrRefuse(w http.ResponseWriter, report any, err error) {
	if err != nil {
		Refuse(w, err)
		return
	}
	Answer(w, report)
}

// Answer sends v as one line of JSON.
func Answer(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	// An error here means that the client has gone.
	_ = json.NewEncoder(w).Encode(v)
}

// Refuse sends the answer for an error.
func Refuse(w http.ResponseWriter, err error) {
	status, e := Classify(err)
	AnswerError(w, status, e)
}

// AnswerError sends an error with that status.
func AnswerError(w http.ResponseWriter, status int, e client.CommandError) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(e) // an error means that the client has gone
}

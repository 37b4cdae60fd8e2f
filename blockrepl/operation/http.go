package operation

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// BodyMax bounds the body of a command, in bytes.
const BodyMax = 64 << 10

// ReadBody decodes a request. It rejects unknown and repeated fields, and anything after the request. The caller bounds
// body.
func ReadBody(body io.Reader, into any) error {
	text, err := io.ReadAll(body)
	text = bytes.TrimSpace(text)
	if err == nil && len(text) > 0 {
		err = decodeStrictly(text, into)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return nil
}

func decodeStrictly(text []byte, into any) error {
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	if err := dec.Decode(into); err != nil {
		return err
	}
	if dec.InputOffset() < int64(len(text)) {
		return errors.New("the body continues after its JSON value")
	}
	return checkKeys(json.NewDecoder(bytes.NewReader(text)), strings.ToLower) // package json ignores the case of fields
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

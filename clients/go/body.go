package phxqueue

import (
	"bytes"
	"encoding/json"
)

func encodeJSON(value any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, newError(ErrInvalidBody, "cannot encode %T: %w", value, err)
	}
	return bytes.TrimSuffix(text.Bytes(), []byte("\n")), nil
}

func decodeJSON(data []byte, target any) error {
	if err := json.Unmarshal(data, target); err != nil {
		return newError(ErrInvalidBody, "cannot decode into %T: %w", target, err)
	}
	return nil
}

func encodeBody(body any) ([]byte, error) {
	switch body := body.(type) {
	case []byte:
		return append([]byte{}, body...), nil // The caller may reuse its buffer.
	case Outgoing, []Outgoing:
		return nil, invalid("a prepared message is not a body: pass it to SendBatch")
	}
	return encodeJSON(body)
}

func decodeBody(data []byte, target any) error {
	if raw, ok := target.(*[]byte); ok {
		*raw = data
		return nil
	}
	return decodeJSON(data, target)
}

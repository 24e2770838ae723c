package phxqueue

import (
	"strings"
	"testing"
)

func TestDecoderSkipsUnknownFieldsAndRefusesACutReply(t *testing.T) {
	id := strings.Repeat("x", 200)
	var e encoder
	e.message(1, func() {
		e.number(1000, 1<<40)
		e.data = append(e.data, 14<<3|wireFixed32, 1, 2, 3, 4, 15<<3|wireFixed64, 1, 2, 3, 4, 5, 6, 7, 8)
		e.text(2, id)
	})
	if results, err := decodeResults(e.data, 1); err != nil || results[0].ID != id {
		t.Fatal(results, err)
	}
	for size := range e.data {
		if _, err := decodeResults(e.data[:size], 1); err == nil {
			t.Fatalf("accepted the first %d bytes", size)
		}
	}
}

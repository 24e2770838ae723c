package phxqueue

import (
	"encoding/binary"
	"errors"
	"iter"
	"time"
)

const protobufType = "application/x-protobuf"

// The wire types of protobuf.
const (
	wireVarint  = 0
	wireFixed64 = 1
	wireBytes   = 2
	wireFixed32 = 5
)

// encoder writes a protobuf message. Each method takes the number of a field.
type encoder struct{ data []byte }

func (e *encoder) head(field, wireType int, value uint64) {
	e.data = binary.AppendUvarint(binary.AppendUvarint(e.data, uint64(field<<3|wireType)), value)
}

func (e *encoder) number(field int, value int64) { e.head(field, wireVarint, uint64(value)) }

func (e *encoder) optional(field int, value *int64) {
	if value != nil {
		e.number(field, *value)
	}
}

// duration leaves out zero.
func (e *encoder) duration(field int, value time.Duration) {
	if value != 0 {
		e.number(field, milliseconds(value))
	}
}

// flag leaves out false.
func (e *encoder) flag(field int, value bool) {
	if value {
		e.number(field, 1)
	}
}

// text leaves out an empty value.
func (e *encoder) text(field int, value string) {
	if value != "" {
		e.head(field, wireBytes, uint64(len(value)))
		e.data = append(e.data, value...)
	}
}

func (e *encoder) bytes(field int, value []byte) {
	e.head(field, wireBytes, uint64(len(value)))
	e.data = append(e.data, value...)
}

// message nests the fields that write adds.
func (e *encoder) message(field int, write func()) {
	start := len(e.data)
	write()
	end := len(e.data)
	// The length is known only now, so its head moves in front of the fields.
	e.head(field, wireBytes, uint64(end-start))
	var head [2 * binary.MaxVarintLen64]byte
	n := copy(head[:], e.data[end:])
	copy(e.data[start+n:], e.data[start:end])
	copy(e.data[start:], head[:n])
}

// value is the content of a field: a number, or bytes that point into the reply.
type value struct {
	number uint64
	bytes  []byte
}

func (v value) text() string { return string(v.bytes) }
func (v value) flag() bool   { return v.number != 0 }

// decoder reads protobuf messages, and remembers if one was malformed.
type decoder struct{ err error }

// fields yields the number and the value of each field.
func (d *decoder) fields(data []byte) iter.Seq2[uint64, value] {
	return func(yield func(uint64, value) bool) {
		for len(data) > 0 {
			field, v, size := readField(data)
			if size == 0 {
				d.err = errors.New("malformed protobuf")
			}
			if size == 0 || !yield(field, v) {
				return
			}
			data = data[size:]
		}
	}
}

func (d *decoder) time(v value) (t time.Time) {
	if err := t.UnmarshalText(v.bytes); err != nil {
		d.err = err
	}
	return t
}

// readField returns the size 0 if the first field is malformed.
func readField(data []byte) (field uint64, v value, size int) {
	tag, size := binary.Uvarint(data)
	if size <= 0 {
		return 0, v, 0
	}
	var length uint64
	switch number, n := binary.Uvarint(data[size:]); {
	case tag&7 == wireVarint && n > 0:
		v.number, size = number, size+n
	case tag&7 == wireBytes && n > 0:
		length, size = number, size+n
	case tag&7 == wireFixed64:
		length = 8
	case tag&7 == wireFixed32:
		length = 4
	default:
		return 0, v, 0
	}
	if length > uint64(len(data)-size) {
		return 0, v, 0
	}
	v.bytes = data[size : size+int(length)]
	return tag >> 3, v, size + int(length)
}

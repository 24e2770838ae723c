package phxqueue

import (
	"cmp"
	"context"
	"slices"
	"strconv"
)

const kindHeader = "phxqueue-kind"

// Kind is one sort of message in a queue, whose bodies have the type T. Senders and workers share its definition.
// Deduplication ids hold within a kind.
type Kind[T any] struct {
	queue *Queue
	name  string
}

// NewKind defines a kind. Its name has 1 to 256 bytes, and is the same in the clients of all languages.
func NewKind[T any](queue *Queue, name string) Kind[T] { return Kind[T]{queue, name} }

// Name returns the name of the kind.
func (k Kind[T]) Name() string { return k.name }

// Send is [Queue.Send] for this kind.
func (k Kind[T]) Send(ctx context.Context, body T, options ...SendOption) (Sent, error) {
	return k.queue.Send(ctx, body, k.mark(options)...)
}

// SendAsync is [Queue.SendAsync] for this kind.
func (k Kind[T]) SendAsync(ctx context.Context, body T, options ...SendOption) *PendingSend {
	return k.queue.SendAsync(ctx, body, k.mark(options)...)
}

// SendTx is [Queue.SendTx] for this kind.
func (k Kind[T]) SendTx(ctx context.Context, tx Tx, body T, options ...SendOption) (string, error) {
	return k.queue.SendTx(ctx, tx, body, k.mark(options)...)
}

// AbortTx is [Queue.AbortTx] for this kind.
func (k Kind[T]) AbortTx(ctx context.Context, tx Tx, target Selector, options AbortOptions) error {
	return k.queue.abortTx(ctx, tx, target, options, k.mark(nil))
}

// SendOnAck is [Queue.SendOnAck] for this kind.
func (k Kind[T]) SendOnAck(handled Received, body T, options ...SendOption) error {
	return k.queue.SendOnAck(handled, body, k.mark(options)...)
}

// Prepare is [Queue.Prepare] for this kind. A batch may mix kinds.
func (k Kind[T]) Prepare(body T, options ...SendOption) Outgoing {
	return k.queue.Prepare(body, k.mark(options)...)
}

// SetSchedule is [Queue.SetSchedule] for this kind.
func (k Kind[T]) SetSchedule(ctx context.Context, name string, timing Timing, body T, options ...SendOption) (ScheduleInfo, error) {
	return k.queue.SetSchedule(ctx, name, timing, body, k.mark(options)...)
}

// Find is [Queue.Find] for this kind.
func (k Kind[T]) Find(ctx context.Context, dedupID string, options ...SendOption) (string, error) {
	return k.queue.Find(ctx, dedupID, k.mark(options)...)
}

// HandledBy returns the handler of this kind for [Queue.Work]. [Handler] has the rules for the function.
func (k Kind[T]) HandledBy(handle func(context.Context, *Message[T]) error) Handler {
	h := Handle(handle)
	h.kind, h.err = k.name, checkID("kind", k.name)
	return h
}

// mark adds the kind as the last option, so that it sees the deduplication id.
func (k Kind[T]) mark(options []SendOption) []SendOption {
	return append(slices.Clip(options), func(m *newMessage) error {
		err := cmp.Or(checkID("kind", k.name), WithHeader(kindHeader, k.name)(m))
		if m.DedupID != "" {
			m.DedupID = dedupPrefix(k.name) + m.DedupID
			err = cmp.Or(err, checkID("deduplication id with its kind", m.DedupID))
		}
		return err
	})
}

func dedupPrefix(kind string) string { return strconv.Itoa(len(kind)) + ":" + kind + ":" }

package phxqueue

import (
	"context"
	"errors"
	"maps"
	"sync/atomic"
)

// Queue sends messages, runs workers, and manages one queue. [Client.Queue] returns one.
type Queue struct {
	resource
	client *Client
	name   string
	sender *sender
	search leaderSearch

	declaresStableKeys atomic.Bool
}

// QueueInfo has the settings and counts of a queue. Each setting has the name of its [QueueOption].
type QueueInfo struct {
	Name string `json:"name"`
	Settings
	Partitions      int               `json:"partitions"`
	DedupWindow     Millis            `json:"dedup_window_ms"`
	History         Millis            `json:"history_ms"`
	MaxBytes        int64             `json:"max_bytes"`
	DefaultDelay    Millis            `json:"delay_ms"`
	Retention       Millis            `json:"retention_ms"`
	DeadLetterQueue string            `json:"dead_letter_queue"`
	KeepResults     bool              `json:"keep_results"`
	StableKeys      bool              `json:"stable_keys"`
	Protected       bool              `json:"protected"`
	Tags            map[string]string `json:"tags"`
	Groups          []GroupInfo       `json:"groups"`
	// Sent counts all messages that the queue has stored.
	Sent int64 `json:"sent"`
	// Bytes is the size of the unconsumed messages.
	Bytes int64 `json:"bytes"`
	// CountsError is set if a partition has not answered. The counts are then zero.
	CountsError *Error `json:"counts_error"`
}

// CreateQueue creates a queue, or confirms that it exists with these settings. If one differs, the error is
// [ErrQueueExists].
//
// With [Config.Strict], a new queue gets [StableKeys] if the cluster has that feature. An existing queue never does.
func (c *Client) CreateQueue(ctx context.Context, name string, options ...QueueOption) (*Queue, error) {
	q := c.Queue(name)
	if err := q.create(ctx, collect(options, QueueOption.applyToQueue)); err != nil {
		return nil, err
	}
	return q, nil
}

func (q *Queue) create(ctx context.Context, settings fields) error {
	if q.client.config.Strict && settings["stable_keys"] == nil {
		if created, err := q.createWithStableKeys(ctx, settings); created || err != nil {
			return err
		}
	}
	return q.request(ctx, "PUT", "", settings, nil)
}

// createWithStableKeys returns false if the queue exists, or if the cluster refuses that setting.
func (q *Queue) createWithStableKeys(ctx context.Context, settings fields) (created bool, err error) {
	// A read comes first, because a node can confirm an existing queue while the catalog's store is down.
	if _, err := q.Info(ctx); !errors.Is(err, ErrQueueNotFound) {
		return false, err
	}
	err = q.request(ctx, "PUT", "", maps.Clone(settings).with(fields{"stable_keys": true}), nil)
	// A node from before the setting existed refuses the field as unknown.
	if hasCode(err, ErrQueueExists, ErrUpgradeRequired, ErrInvalidArgument, "invalid_request") {
		return false, nil
	}
	return err == nil, err
}

// CreateOrUpdateQueue creates a queue, or gives it these settings and adds the missing [Groups].
func (c *Client) CreateOrUpdateQueue(ctx context.Context, name string, options ...QueueOption) (*Queue, error) {
	if q, err := c.CreateQueue(ctx, name, options...); !errors.Is(err, ErrQueueExists) {
		return q, err
	}
	q := c.Queue(name)
	if _, err := q.Update(ctx, options...); err != nil {
		return nil, err
	}
	return q, nil
}

// Queues lists the queues, sorted by name.
func (c *Client) Queues(ctx context.Context) ([]QueueInfo, error) {
	return list[QueueInfo](ctx, resource{transport: c.transport, path: "/v1"}, "queues")
}

// Name returns the name of the queue.
func (q *Queue) Name() string { return q.name }

// Info reads the settings, groups and counts.
func (q *Queue) Info(ctx context.Context) (QueueInfo, error) {
	return fetch[QueueInfo](ctx, q.resource, "GET", "", nil)
}

// Update changes the given settings, and adds the missing [Groups].
func (q *Queue) Update(ctx context.Context, options ...QueueOption) (QueueInfo, error) {
	settings := collect(options, QueueOption.applyToQueue)
	groups, _ := settings["groups"].([]string)
	delete(settings, "groups")
	info, err := fetch[QueueInfo](ctx, q.resource, "PATCH", "", settings)
	if err != nil || len(groups) == 0 {
		return info, err
	}
	for _, name := range groups {
		if _, err := q.CreateGroup(ctx, name); err != nil {
			return QueueInfo{}, asError(err).withOutcome(true)
		}
	}
	return q.Info(ctx)
}

// Delete deletes the queue with all its messages.
func (q *Queue) Delete(ctx context.Context) error { return q.request(ctx, "DELETE", "", nil, nil) }

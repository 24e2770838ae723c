package phxqueue_test

import (
	"encoding/json"
	"net/http"
	"os"
	"sync/atomic"
	"testing"

	"phxqueue"
)

func TestDerivedKeysEqualThoseOfTheOtherClients(t *testing.T) {
	var vectors struct {
		Messages []struct {
			ID, Group, Key string
			WorkID         string `json:"work_id"`
			Continuations  int64
		}
	}
	is(t, json.Unmarshal(must(os.ReadFile("../../test/fixtures/idempotency_keys.json")), &vectors), nil)
	equal(t, len(vectors.Messages) > 0, true)
	for _, v := range vectors.Messages {
		equal(t, phxqueue.KeyOfDelivery(v.ID, v.WorkID, v.Group, v.Continuations), v.Key)
	}
}

func TestWorkerDeclaresStableKeysOnceItsQueueAsks(t *testing.T) {
	ctx, q := newQueue(t, phxqueue.StableKeys())
	equal(t, must(q.Info(ctx)).StableKeys, true)
	var refusals atomic.Int32
	url := proxy(t, "/receive", func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		forward.ServeHTTP(statusWatcher{w, func(status int) {
			if status == http.StatusBadRequest {
				refusals.Add(1)
			}
		}}, r)
	})
	messages := drain[string](t, via(t, q, url))
	for range 2 {
		id := must(q.Send(ctx, "a")).ID
		equal(t, next(t, messages).IdempotencyKey, phxqueue.KeyOfDelivery(id, "", "default", 0))
	}
	equal(t, refusals.Load(), 1)
}

func TestProtectedQueueRefusesItsDeletion(t *testing.T) {
	ctx, q := newQueue(t, phxqueue.Protected(true))
	equal(t, must(q.Info(ctx)).Protected, true)
	is(t, q.Delete(ctx), phxqueue.ErrQueueProtected)
	must(q.Update(ctx, phxqueue.Protected(false)))
	is(t, q.Delete(ctx), nil)
}

type statusWatcher struct {
	http.ResponseWriter
	onStatus func(int)
}

func (w statusWatcher) WriteHeader(status int) {
	w.onStatus(status)
	w.ResponseWriter.WriteHeader(status)
}

package phxqueue

import (
	"sync"
	"time"
)

// searchPause is how long the search for a leader avoids a node that has failed, and rests after a round in vain.
const searchPause = 30 * time.Second

// routes chooses the node for each request. A node is a position in Config.URLs.
type routes struct {
	mu       sync.Mutex
	current  int // The client stays with this node until it fails.
	failedAt []time.Time
}

// leaderSearch looks for the node that leads a queue, which saves a network hop. The mutex of routes guards it.
type leaderSearch struct {
	begun     bool
	node      int
	moves     int
	restsFrom time.Time
}

// choose returns the node for an attempt. The search may be nil.
func (r *routes) choose(search *leaderSearch) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if search == nil {
		return r.current
	}
	if !search.begun || !r.healthy(search.node) {
		search.begun, search.node = true, r.current
	}
	return search.node
}

func (r *routes) healthy(node int) bool { return time.Since(r.failedAt[node]) > searchPause }

// failed moves on from a node, unless another request has done so.
func (r *routes) failed(node int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failedAt[node] = time.Now()
	if r.current == node {
		r.current = (node + 1) % len(r.failedAt)
	}
}

// answered continues the search if the node has relayed a request to the leader.
func (r *routes) answered(search *leaderSearch, node int, relayed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if node != search.node || time.Since(search.restsFrom) < searchPause {
		return
	}
	if !relayed {
		search.moves = 0
		return
	}
	for range r.failedAt {
		search.node = (search.node + 1) % len(r.failedAt)
		if r.healthy(search.node) {
			break
		}
	}
	// The URLs may not include the leader.
	if search.moves++; search.moves%len(r.failedAt) == 0 {
		search.restsFrom = time.Now()
	}
}

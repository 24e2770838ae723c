package phxqueue

import "sync"

// route chooses the node for a series of requests.
type route struct {
	mu    sync.Mutex
	index int
}

func (r *route) current() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.index
}

// leave moves on from a node that has failed, unless another request has done so.
func (r *route) leave(index, nodes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.index == index {
		r.index = (index + 1) % nodes
	}
}

package phxqueue

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// A message of an unknown kind is postponed by about unknownKindDelay, until unknownKindGrace has passed.
	unknownKindDelay = 5 * time.Second
	unknownKindGrace = 15 * time.Minute
	maxUnknownKinds  = 1000
)

// unknownKinds remembers since when a worker has been getting the kinds for which it has no handler.
type unknownKinds struct {
	mu   sync.Mutex
	seen map[string]sightings
}

type sightings struct{ first, last time.Time }

// note records a message of the kind, and returns the time since the first one. A kind that returns after
// unknownKindGrace belongs to another deployment, and is new again.
func (u *unknownKinds) note(kind string, now time.Time) (age time.Duration, isNew bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	s, known := u.seen[kind]
	if !known && len(u.seen) == maxUnknownKinds {
		byLast := func(a, b string) int { return u.seen[a].last.Compare(u.seen[b].last) }
		delete(u.seen, slices.MinFunc(slices.Collect(maps.Keys(u.seen)), byLast))
	}
	if isNew = !known || now.Sub(s.last) >= unknownKindGrace; isNew {
		s.first = now
	}
	s.last = now
	u.seen[kind] = s
	return now.Sub(s.first), isNew
}

package phxqueue

import (
	"crypto/rand"
	"time"
)

const (
	// A process whose two clocks have moved apart by more than clockJump may have been restored.
	clockJump = time.Second
	// So may one that has sent nothing for longSilence. A shorter time would fill the cluster's table of producers.
	longSilence = 10 * time.Minute
)

// producer has the id and the numbers by which the cluster recognizes a repeated message.
type producer struct {
	id       string
	sequence int64 // The next number.

	// The time of the latest request, with and without the reading of the monotonic clock.
	usedAt, usedAtWall time.Time
}

// beginRequest takes a new id if the process may be one of several copies that start from one memory snapshot.
// With a shared id, the cluster would drop the messages of one copy as repetitions of another's.
func (p *producer) beginRequest() {
	now := time.Now()
	wall := now.Round(0)
	if passed := wall.Sub(p.usedAtWall); passed > longSilence || (passed-now.Sub(p.usedAt)).Abs() > clockJump {
		p.id, p.sequence = rand.Text(), 1
	}
	p.usedAt, p.usedAtWall = now, wall
}

// reserve returns the first of count unused numbers.
func (p *producer) reserve(count int) int64 {
	first := p.sequence
	p.sequence += int64(count)
	return first
}

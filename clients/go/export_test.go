package phxqueue

import "time"

// RestoreFrom gives q the producer of original, as a memory snapshot would after each clock has advanced.
func (q *Queue) RestoreFrom(original *Queue, wall, monotonic time.Duration) {
	p := original.sender.producer
	p.usedAtWall, p.usedAt = p.usedAtWall.Add(-wall), p.usedAt.Add(-monotonic)
	q.sender.producer = p
}

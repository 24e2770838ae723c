//! Buffers of batches that were written, for the next ones: fresh memory costs a page fault each 4 KiB. A buffer grows
//! with the largest batch that it ever held, so those that a burst has left too large are freed as others follow.

const KEPT_MAX: usize = 3;
/// Batches between two reviews of the buffers' sizes: some seconds of a busy log.
const REVIEW_BATCHES: u32 = 1024;
/// A `Vec` doubles as it grows, so it has up to so many times the room that it needed.
const GROWTH_FACTOR: usize = 2;

pub(crate) struct BatchBuffers {
    kept: Vec<Vec<u8>>,
    batch_bytes_max: usize,
    /// Batches since the last review.
    batches: u32,
    /// Of the largest one among them.
    largest_bytes: usize,
}

impl BatchBuffers {
    /// Never keeps a buffer that is larger than a batch of `batch_bytes_max` makes it.
    pub fn new(batch_bytes_max: usize) -> Self {
        BatchBuffers { kept: Vec::new(), batch_bytes_max, batches: 0, largest_bytes: 0 }
    }

    /// An empty buffer.
    pub fn take(&mut self) -> Vec<u8> {
        self.kept.pop().unwrap_or_default()
    }

    /// Takes back a buffer, with its batch still in it.
    pub fn give_back(&mut self, mut buffer: Vec<u8>) {
        self.batches += 1;
        self.largest_bytes = self.largest_bytes.max(buffer.len());
        if buffer.capacity() <= GROWTH_FACTOR * self.batch_bytes_max && self.kept.len() < KEPT_MAX {
            buffer.clear();
            self.kept.push(buffer);
        }
        if self.batches == REVIEW_BATCHES {
            self.kept.retain(|kept| kept.capacity() <= GROWTH_FACTOR * self.largest_bytes);
            self.batches = 0;
            self.largest_bytes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: usize = 100;
    const LARGE: usize = 10_000;

    /// Returns the room that the batch found in its buffer.
    fn write(buffers: &mut BatchBuffers, bytes: usize) -> usize {
        let mut buffer = buffers.take();
        assert!(buffer.is_empty());
        let room = buffer.capacity();
        buffer.resize(bytes, 1);
        buffers.give_back(buffer);
        room
    }

    #[test]
    fn the_buffers_of_a_burst_are_freed_when_batches_stay_small() {
        let mut buffers = BatchBuffers::new(LARGE);
        for _ in 0..=KEPT_MAX {
            buffers.give_back(vec![1; LARGE]);
        }
        assert_eq!(buffers.kept.len(), KEPT_MAX);
        for _ in 0..2 * REVIEW_BATCHES {
            write(&mut buffers, SMALL);
        }
        assert!(buffers.kept.iter().map(Vec::capacity).sum::<usize>() <= GROWTH_FACTOR * SMALL);
    }

    #[test]
    fn a_large_buffer_stays_while_large_batches_keep_coming() {
        let mut buffers = BatchBuffers::new(LARGE);
        write(&mut buffers, LARGE);
        for number in 0..3 * REVIEW_BATCHES {
            let bytes = if number % (REVIEW_BATCHES / 2) == 0 { LARGE } else { SMALL };
            assert!(write(&mut buffers, bytes) >= LARGE);
        }
    }

    #[test]
    fn the_buffer_of_an_append_beyond_the_limit_is_not_kept() {
        let mut buffers = BatchBuffers::new(SMALL);
        write(&mut buffers, LARGE);
        assert_eq!(buffers.take().capacity(), 0);
    }
}

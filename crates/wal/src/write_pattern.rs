//! Decides from the recent writes whether a new segment is filled with zeros, or whether its blocks are only reserved.
//!
//! A sync of a reserved block also commits the file system's journal, which takes three device writes on ext4 instead
//! of one. Zeros avoid that, but every byte then goes to the disk twice.

use std::time::Duration;

/// The number of batches over which their mean size is taken.
const MEMORY: u64 = 32;
/// A disk is slow if even its quickest sync takes this long. A mean would also rise while the CPU is busy.
const SLOW_SYNC: Duration = Duration::from_micros(500);
/// Zeros pay off if a segment takes more than this many batches: on a fast disk, and on a slow one.
const BATCHES_ON_FAST_DISK: u64 = 8192;
const BATCHES_ON_SLOW_DISK: u64 = 256;

/// The size of the recent batches, and the latency of the disk.
#[derive(Default)]
pub(crate) struct WritePattern {
    usual_batch_bytes: u64,
    /// The quickest sync of the newest segment, and of the one before it.
    quickest_syncs: [Option<Duration>; 2],
}

impl WritePattern {
    /// Records a batch of appends, and how long its sync took.
    pub fn add_batch(&mut self, bytes: u64, sync: Duration) {
        self.usual_batch_bytes = (self.usual_batch_bytes * (MEMORY - 1) + bytes) / MEMORY;
        self.quickest_syncs[0] = Some(self.quickest_syncs[0].map_or(sync, |quickest| quickest.min(sync)));
    }

    /// Forgets the syncs before the segment that has just become full.
    pub fn begin_segment(&mut self) {
        self.quickest_syncs = [None, self.quickest_syncs[0]];
    }

    /// Whether zeros would cost a segment of this size more than they save.
    pub fn prefers_reserving(&self, segment_bytes: u32) -> bool {
        let is_slow = self.quickest_syncs.iter().flatten().min().is_some_and(|quickest| *quickest >= SLOW_SYNC);
        let batches = if is_slow { BATCHES_ON_SLOW_DISK } else { BATCHES_ON_FAST_DISK };
        self.usual_batch_bytes * batches >= u64::from(segment_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT_BYTES: u32 = 32 * 1024 * 1024;
    const FAST: Duration = Duration::from_micros(150);
    const SLOW: Duration = Duration::from_millis(2);

    fn reserves_after_segment(pattern: &mut WritePattern, batch_bytes: u64, sync: Duration) -> bool {
        for _ in 0..10 * MEMORY {
            pattern.add_batch(batch_bytes, sync);
        }
        pattern.begin_segment();
        pattern.prefers_reserving(SEGMENT_BYTES)
    }

    #[test]
    fn a_slow_disk_gets_zeros_unless_its_batches_are_large() {
        let mut pattern = WritePattern::default();
        assert!(!reserves_after_segment(&mut pattern, 1_000, FAST));
        assert!(reserves_after_segment(&mut pattern, 20_000, FAST));
        assert!(!reserves_after_segment(&mut pattern, 20_000, SLOW));
        assert!(reserves_after_segment(&mut pattern, 500_000, SLOW));
    }

    #[test]
    fn one_quick_sync_shows_that_the_disk_is_fast() {
        let mut pattern = WritePattern::default();
        pattern.add_batch(100, FAST);
        assert!(reserves_after_segment(&mut pattern, 20_000, SLOW));
    }
}

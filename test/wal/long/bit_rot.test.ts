// A flipped bit must never be returned as data, must make only the affected records unreadable, and must be reported
// unless the byte is unused. Each test flips one bit at a time in a closed two-segment log and opens the result.
// Opening takes about 12 ms, so the bits are sampled; format/marks.test.ts covers every byte without opening a log.
// Besides its segments, a log has a marks file, which lists the segments and records how far the log is durable.


/** A waiting send counts as stuck at this age. It normally waits for milliseconds, and during an election for seconds. */
export const STUCK_SEND_MS = 5_000;

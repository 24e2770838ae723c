/** Settings of a topic that keep a busy machine from changing the outcome of a test. */

/**
 * Topic settings for tests in which no enqueue may fail. With the defaults, a store starts to refuse Adds once an Add
 * has waited for 0.8 s, which can happen on a busy machine.
 */
export const LENIENT_PROPOSE_LIMITS = {
  store_paxos_propose_timeout_ms: 20_000,
  store_paxos_propose_wait_time_threshold_ms: 0,
};

/** Topic settings that keep leadership in place. By default leadership returns to the preferred leader after 10 s. */
export const NO_LEADER_BALANCING = { store_adjust_master_rate_time_interval_s: 3_600 };

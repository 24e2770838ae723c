import { formatAddress } from '../common/net/address.js';
import type { GlobalConfig } from '../config/global_config.js';
import { Balance, type Round } from './balance.js';

/** The outcome of one topic's balancing round. */
export interface TopicRound {
  readonly topic_name: string;
  readonly round: Round;
}

/**
 * Holds one `Balance`, which tracks the consumers' liveness, load and weights, per configured topic. All times are
 * monotonic milliseconds.
 */
export class TopicBalances {
  readonly #balances = new Map<number, { readonly name: string; readonly balance: Balance }>();

  constructor(config: GlobalConfig, now_ms: number) {
    this.configure(config, now_ms);
  }

  /** Applies a changed configuration, keeping the state of the topics that remain. */
  configure(config: GlobalConfig, now_ms: number): void {
    for (const topic_id of this.#balances.keys()) {
      if (config.topicById(topic_id) === undefined) this.#balances.delete(topic_id);
    }
    for (const { info, topic, consumers } of config.topics) {
      const known = this.#balances.get(info.topic_id)?.balance;
      known?.configure(consumers, topic.topic, now_ms);
      const balance = known ?? new Balance(consumers, topic.topic, now_ms);
      this.#balances.set(info.topic_id, { name: info.topic_name, balance });
    }
  }

  /** Resets the state of all topics when this scheduler becomes leader. */
  begin(now_ms: number): void {
    for (const { balance } of this.#balances.values()) balance.begin(now_ms);
  }

  find(topic_id: number): Balance | undefined {
    return this.#balances.get(topic_id)?.balance;
  }

  /** Runs the balancing rounds that are due, and returns their outcomes. */
  tick(now_ms: number): TopicRound[] {
    return [...this.#balances.values()].flatMap(({ name, balance }) => {
      const round = balance.tick(now_ms);
      return round === null ? [] : [{ topic_name: name, round }];
    });
  }

  get counts(): { readonly alive: number; readonly all: number } {
    let [alive, all] = [0, 0];
    for (const { balance } of this.#balances.values()) {
      alive += balance.counts.alive;
      all += balance.counts.all;
    }
    return { alive, all };
  }

  /** Returns the `topics` section of `/status`. */
  state(now_ms: number): Record<string, unknown> {
    const entries = [...this.#balances.values()].map(({ name, balance }): [string, unknown] => {
      const consumers = balance.state(now_ms).map(({ addr, ...state }) => ({
        addr: formatAddress(addr.ip, addr.port),
        ...state,
      }));
      return [name, { ready: balance.ready, consumers }];
    });
    return Object.fromEntries(entries);
  }
}

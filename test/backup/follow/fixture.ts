/** Runs a backup follower on a cluster and a destination in memory. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { crc32 } from 'node:zlib';
import type { ExecutionContext } from 'ava';
import { encrypterFor } from '../../../src/ts/backup/age.js';
import type { FollowedCluster, FollowOptions } from '../../../src/ts/backup/follow/context.js';
import { Follower } from '../../../src/ts/backup/follow/follower.js';
import { FrameKind, FrameWriter } from '../../../src/ts/backup/format.js';
import type { LogRange, Mark, MarkedGroup, MarkRequest } from '../../../src/ts/backup/mark.js';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import { encodeValues } from '../../../src/ts/protocol/backup.js';
import { encodeJson } from '../../../src/ts/protocol/member_list.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';
import { MemoryDestination, outage, START_MS, verdictsOf } from '../series/fixture.js';

const POLL_MS = 2;
const PAGE_VALUES_MAX = 4;
const RETRY = { first_ms: 1, longest_ms: 2 };
const LIMITS = {
  mark_ms: 1,
  value_bytes_min: 2 ** 50,
  retry: RETRY,
  base_retry: RETRY,
  finish_ms_max: TEST_TIMEOUT_MS,
};

/** A cluster with one Paxos group in each store, all with the same values. Each mark takes it one second further. */
export class FakeCluster implements FollowedCluster {
  name = 'a';
  /** With a topic, it is a deployment from files. */
  topic: string | undefined;
  stores = [1, 2];
  level = 9;
  now_ms = START_MS;
  is_down = false;
  /** Whether a value is written before each mark. */
  is_busy = false;
  /** The instances before this one have been truncated. */
  first_kept = 1;
  state_bytes = 10;
  /** Runs before the last frame of a base. It may throw. */
  beforeBaseEnds: (signal: AbortSignal) => unknown = () => undefined;
  marks = 0;
  served_bytes = 0;
  last_request: MarkRequest = {};
  readonly pins = new Set<string>();
  readonly log: Uint8Array[] = [];
  #chain = 0;

  write(value: Uint8Array = Buffer.from(String(this.log.length))): void {
    this.log.push(value);
    this.#chain = crc32(value, this.#chain);
  }

  async *base(signal: AbortSignal): AsyncGenerator<Uint8Array> {
    await this.#answer();
    const { state_bytes } = this;
    const sizes = { service: 'store', first_needed: this.log.length + 1, state_bytes, retention_bytes: 0 };
    const groups = this.#groups().map((group) => ({ ...group, ...sizes }));
    const writer = new FrameWriter();
    yield writer.header();
    yield* writer.frame(FrameKind.MANIFEST, encodeJson({ began_at: new Date(this.now_ms), topic_id: 1, groups }));
    for (const _ of groups) {
      for (let left = state_bytes; left > 0; left -= 2 ** 20) {
        const page = Buffer.alloc(Math.min(left, 2 ** 20));
        this.served_bytes += page.length;
        yield* writer.frame(FrameKind.STATE, page);
      }
    }
    await this.beforeBaseEnds(signal);
    yield* writer.frame(FrameKind.END, Buffer.of());
  }

  async mark(request: MarkRequest): Promise<Mark> {
    await this.#answer();
    if (request.pin !== undefined) this.pins.add(request.pin);
    if (this.is_busy) this.write();
    this.last_request = request;
    this.marks += 1;
    this.now_ms += 1_000;
    return { began_ms: this.now_ms, ended_ms: this.now_ms, level: this.level, groups: this.#groups() };
  }

  /** Answers just the first range, with a few values. */
  async values([range]: readonly LogRange[]): Promise<Uint8Array[]> {
    await this.#answer();
    if (range === undefined || range.from < this.first_kept) return [Buffer.of()];
    const page = encodeValues(this.log.slice(range.from - 1, range.through).slice(0, PAGE_VALUES_MAX));
    this.served_bytes += page.length;
    return [page];
  }

  async unpin(pin: string): Promise<void> {
    await this.#answer();
    this.pins.delete(pin);
  }

  #groups(): MarkedGroup[] {
    const cut = { instance: this.log.length, chain: this.#chain };
    return this.stores.map((id) => ({
      id,
      cluster: this.topic === undefined ? `serve/${this.name}-${id}` : `${this.topic}/store/${id}`,
      group: 0,
      first_cut: cut,
      second_cut: cut,
    }));
  }

  async #answer(): Promise<void> {
    await nextTurn();
    if (this.is_down) throw outage();
  }
}

/** Options of {@link follow}. */
export interface Setup extends Partial<Pick<FollowOptions, 'recipients' | 'keep_ms' | 'limits'>> {
  readonly cluster?: FakeCluster;
  readonly destination?: MemoryDestination;
}

/** Starts a follower that hardly waits, and that stops with the test. */
export function follow(t: ExecutionContext, setup: Setup = {}) {
  const { cluster = new FakeCluster(), destination = new MemoryDestination(), keep_ms = 7 * 86_400_000 } = setup;
  const lines: string[] = [];
  const logger = lineLogger((_, line) => lines.push(line));
  const limits = { ...LIMITS, ...setup.limits };
  const { recipients = [] } = setup;
  const encrypter = recipients.length === 0 ? undefined : encrypterFor(recipients);
  const follower = new Follower({ cluster, destination, encrypter, recipients, keep_ms, logger, limits });
  const ended = follower.run();
  ended.catch(() => undefined);
  const stop = (): Promise<void> => {
    follower.stop();
    return ended;
  };
  t.teardown(() => {
    [cluster.is_down, destination.is_down] = [false, false];
    return stop().catch(() => undefined);
  });
  const wait = (what: string, holds: () => boolean): Promise<void> => until(what, holds, POLL_MS);
  return {
    cluster,
    destination,
    follower,
    lines,
    ended,
    stop,
    wait,
    untilBases: (bases: number) => wait(`${bases} bases are stored`, () => follower.bases >= bases),
    /** Writes a value, and resolves once a mark has it. */
    async writeAndStore(): Promise<void> {
      cluster.write();
      const { now_ms } = cluster;
      await wait('a later mark is stored', () => (follower.mark_ms ?? 0) > now_ms);
    },
  };
}

/** Checks that a destination has this many series with marks, and that all are intact. */
export async function assertIntact(t: ExecutionContext, destination: MemoryDestination, series: number): Promise<void> {
  const damages = (await verdictsOf(destination)).map(({ damage }) => damage);
  t.deepEqual(damages, Array(series).fill(null));
}

/** What every replica of a service measures. The names are an interface: people's dashboards use them. */
import { Counter, Gauge, Histogram, type Registry } from 'prom-client';
import { assert } from '../errors.js';
import { mirrorAsCounter } from '../ops/metrics.js';
import { Observations } from '../ops/observations.js';
import { paxos_events } from '../paxos/events.js';
import type { PaxosNode } from '../paxos/node.js';
import { retCodeName } from '../protocol/ret_code.js';
import type { RpcServer } from '../rpc/server/server.js';
import type { LogEngine } from '../wal/engine.js';
import type { HandOverReason } from './leadership/balancer.js';

const LATENCY_BUCKETS_S = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5];

/** Counts that were released as gauges. Each is also served as a counter whose name ends in `_total`. */
const COUNTING_GAUGES = [
  'phxqueue_log_appended_bytes',
  'phxqueue_log_appended_records',
  'phxqueue_log_rewritten_bytes',
  'phxqueue_log_syncs',
  'phxqueue_log_written_bytes',
  'phxqueue_paxos_dropped_messages',
  'phxqueue_paxos_received_bytes',
  'phxqueue_paxos_sent_bytes',
  'phxqueue_rpc_malformed',
  'phxqueue_rpc_overloads',
  'phxqueue_rpc_oversized',
] as const;

/** The parts of a running replica that are asked when the metrics are read. */
export interface ReplicaParts {
  readonly node: PaxosNode;
  readonly log: LogEngine;
  readonly rpc: RpcServer;
  /** Whether there is a damaged log that was set aside. */
  readonly set_aside: () => boolean;
  /** Requests that are refused while the disk is full, for people. */
  readonly refused_when_full: string;
}

/** Gives the values of a metric, each with a value for each label. */
type ReadValues = (set: (value: number, ...labels: string[]) => void) => void;

/** To the requests for one method. */
interface Answers {
  /** How many had each return code. */
  readonly results: Map<number, number>;
  readonly latencies_s: Observations;
}

/** Counts requests as they end; everything else is read from the parts when somebody asks. */
export class ReplicaMetrics {
  readonly registry: Registry;
  readonly #service: string;
  readonly #latency: Histogram<'method'>;
  readonly #hand_overs: Counter<'reason' | 'result'>;
  readonly #ends: (() => void)[] = [];
  /** By method. */
  readonly #answers = new Map<string, Answers>();

  /** `service` is part of the names. */
  constructor(registry: Registry, service: string) {
    this.registry = registry;
    this.#service = service;
    const registers = [registry];
    this.counter(
      `phxqueue_${service}_requests_total`,
      'Requests answered, by method and result',
      ['method', 'result'],
      (set) => {
        for (const [method, { results }] of this.#answers) {
          for (const [result, requests] of results) set(requests, method, retCodeName(result));
        }
      },
    );
    this.#latency = new Histogram({
      name: `phxqueue_${service}_request_seconds`,
      help: 'Time from the whole request to its answer',
      labelNames: ['method'],
      buckets: LATENCY_BUCKETS_S,
      registers,
      collect: () => {
        for (const { latencies_s } of this.#answers.values()) latencies_s.flush();
      },
    });
    this.#hand_overs = new Counter({
      name: `phxqueue_${service}_hand_overs_total`,
      help: 'Tries to hand the leadership of a Paxos group over to a replica where it is better placed',
      labelNames: ['reason', 'result'],
      registers,
    });
    this.#observeEvents(registers);
  }

  /** Counts no more of what happens in this process. */
  close(): void {
    for (const end of this.#ends) end();
  }

  /** What the replication tells as it happens: it knows nothing of metrics. */
  #observeEvents(registers: Registry[]): void {
    const proposals = new Map<string, number>();
    this.counter('phxqueue_paxos_proposals_total', 'Proposals that ended, by result', ['result'], (set) => {
      for (const [result, ended] of proposals) set(ended, result);
    });
    const histogram = (name: string, help: string, buckets: number[]): Observations => {
      const observations: Observations = new Observations(
        new Histogram({ name, help, buckets, registers, collect: () => observations.flush() }),
      );
      return observations;
    };
    const proposal_s = histogram(
      'phxqueue_paxos_proposal_seconds',
      'Time from a proposal until it was applied here, or refused',
      LATENCY_BUCKETS_S,
    );
    const append_s = histogram(
      'phxqueue_log_append_seconds',
      'Time from giving records to the log until they were durable',
      LATENCY_BUCKETS_S,
    );
    const append_records = histogram(
      'phxqueue_log_append_batch_records',
      'Records that were given to the log at once',
      [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000],
    );
    this.#ends.push(
      paxos_events.propose_end.subscribe(({ result, elapsed_ms }) => {
        proposals.set(result, (proposals.get(result) ?? 0) + 1);
        proposal_s.observe(elapsed_ms / 1_000);
      }),
      paxos_events.append_end.subscribe(({ records, elapsed_ms }) => {
        append_s.observe(elapsed_ms / 1_000);
        append_records.observe(records);
      }),
    );
  }

  /** Counts a request that was answered with `result` after `elapsed_ms`. */
  answered(method: string, result: number, elapsed_ms: number): void {
    let answers = this.#answers.get(method);
    if (answers === undefined) {
      answers = { results: new Map(), latencies_s: new Observations(this.#latency.labels(method)) };
      this.#answers.set(method, answers);
    }
    const { results, latencies_s } = answers;
    results.set(result, (results.get(result) ?? 0) + 1);
    latencies_s.observe(elapsed_ms / 1_000);
  }

  /** Counts a try to hand the leadership of a Paxos group over. */
  handedOver(reason: HandOverReason, done: boolean): void {
    this.#hand_overs.labels(reason, done ? 'done' : 'failed').inc();
  }

  /** Registers the gauges of a replica whose parts are all there. */
  observe(parts: ReplicaParts): void {
    this.#observeGroups(parts);
    this.#observeLog(parts);
    this.#observePeers(parts.node);
    this.#observeRpc(parts.rpc);
    for (const name of COUNTING_GAUGES) mirrorAsCounter(this.registry, name);
  }

  /** Registers a counter whose sums are read when somebody asks: what is counted often is counted without its help. */
  counter(name: string, help: string, labelNames: readonly string[], read: ReadValues): void {
    const registers = [this.registry];
    readWhenAsked((collect) => new Counter({ name, help, labelNames, registers, collect }), labelNames, read);
  }

  /** Registers a gauge whose values are read when somebody asks. */
  gauge(name: string, help: string, labelNames: readonly string[], read: ReadValues): void {
    const registers = [this.registry];
    readWhenAsked((collect) => new Gauge({ name, help, labelNames, registers, collect }), labelNames, read);
  }

  #observeGroups({ node }: ReplicaParts): void {
    const perGroup = (name: string, help: string, read: (group: number) => number): void => {
      this.gauge(name, help, ['group'], (set) => {
        for (let group = 0; group < node.groups; group += 1) set(read(group), String(group));
      });
    };
    perGroup(`phxqueue_${this.#service}_master`, '1 where this replica is master of the Paxos group', (group) =>
      node.mastership(group).role === 'master' ? 1 : 0,
    );
    perGroup(
      `phxqueue_${this.#service}_master_replica`,
      'Replica that leads the Paxos group, 0 if unknown',
      (group) => {
        const mastership = node.mastership(group);
        if (mastership.role === 'follower') return mastership.master;
        return mastership.role === 'master' ? node.self : 0;
      },
    );
    perGroup(
      'phxqueue_paxos_chosen_instance',
      'Highest instance up to which all are known to be chosen',
      (group) => node.status(group).chosen_through,
    );
    perGroup('phxqueue_paxos_applied_instance', 'Highest instance applied here', (group) => node.appliedThrough(group));
    perGroup(
      'phxqueue_paxos_checkpoint_instance',
      'Instance of the newest checkpoint, 0 if there is none',
      (group) => node.status(group).checkpoint,
    );
    perGroup(
      'phxqueue_paxos_first_retained_instance',
      'Lowest instance that the log keeps',
      (group) => node.status(group).first_retained,
    );
    perGroup(
      'phxqueue_paxos_stands_still',
      '1 where this replica takes no part in the Paxos group: a state is put in place, or damaged entries are fetched',
      (group) => (node.status(group).is_suspended ? 1 : 0),
    );
    perGroup(
      'phxqueue_paxos_fetches',
      '1 where entries are fetched for a checkpoint that came; the replica takes part meanwhile',
      (group) => (node.status(group).fetches ? 1 : 0),
    );
    perGroup(
      'phxqueue_paxos_lease_seconds',
      'Length of the lease that this replica asks for when it leads the Paxos group',
      (group) => node.status(group).lease_ms / 1_000,
    );
    perGroup(
      'phxqueue_paxos_waiting_proposals',
      'Proposals that wait for a place in the pipeline',
      (group) => node.status(group).waiting,
    );
  }

  #observeLog({ log, set_aside, refused_when_full }: ReplicaParts): void {
    for (const [name, help, read] of [
      ['phxqueue_log_segments', 'Segment files', () => log.stats().segments],
      ['phxqueue_log_disk_bytes', 'Bytes of all files of the log', () => log.stats().disk_bytes],
      ['phxqueue_log_live_bytes', 'Bytes of the records that are still needed', () => log.stats().live_bytes],
      [
        'phxqueue_log_rewritten_bytes',
        'Bytes of records moved out of sparse segments since the start',
        () => log.stats().rewritten_bytes,
      ],
      [
        'phxqueue_log_low_on_space',
        `1 while the disk has no room for another segment; ${refused_when_full} are refused if a majority is full`,
        () => (log.low_on_space ? 1 : 0),
      ],
      [
        'phxqueue_log_set_aside',
        '1 while a damaged log that was set aside is in the data folder',
        () => (set_aside() ? 1 : 0),
      ],
      ['phxqueue_log_index_bytes', 'Memory of the index of the log', () => log.stats().index_bytes],
      ['phxqueue_log_appended_records', 'Records appended since the start', () => log.stats().appended_records],
      ['phxqueue_log_appended_bytes', 'Bytes appended since the start', () => log.stats().appended_bytes],
      [
        'phxqueue_log_written_bytes',
        'Bytes of the blocks written since the start: of records, and of segments that were prepared',
        () => log.stats().written_bytes,
      ],
      ['phxqueue_log_syncs', 'Syncs since the start', () => log.stats().syncs],
    ] as const) {
      this.gauge(name, help, [], (set) => set(read()));
    }
  }

  #observePeers(node: PaxosNode): void {
    this.gauge('phxqueue_paxos_feature_level', 'Lowest feature level of any Paxos group', [], (set) =>
      set(Math.min(...node.upgrade.levels)),
    );
    this.gauge('phxqueue_paxos_feature_level_max', 'Highest feature level that this release supports', [], (set) =>
      set(node.upgrade.level_max),
    );
    this.gauge('phxqueue_paxos_votes', '1 if this replica has a vote', [], (set) => set(node.votes ? 1 : 0));
    this.gauge(
      'phxqueue_paxos_members_mismatch',
      '1 while the configuration lists other replicas than the Paxos groups have as members',
      [],
      (set) => set(node.membership.config_drift === '' ? 0 : 1),
    );
    this.gauge(
      'phxqueue_paxos_round_trip_seconds',
      'Time that the last answer to a heartbeat took; only where this replica leads a group',
      ['replica'],
      (set) => {
        for (const [place, took_ms] of node.round_trips) set(took_ms / 1_000, String(place));
      },
    );
    for (const [name, help, read] of [
      ['phxqueue_paxos_connected_peers', 'Replicas that this one is connected to', 'connected_peers'],
      ['phxqueue_paxos_sent_bytes', 'Bytes sent to other replicas since the start', 'sent_bytes'],
      ['phxqueue_paxos_received_bytes', 'Bytes received from other replicas since the start', 'received_bytes'],
      ['phxqueue_paxos_dropped_messages', 'Messages that could not be sent since the start', 'dropped_messages'],
    ] as const) {
      this.gauge(name, help, [], (set) => set(node.router.stats()[read]));
    }
  }

  #observeRpc(rpc: RpcServer): void {
    for (const [name, help, read] of [
      ['phxqueue_rpc_connections', 'Connections of clients', 'connections'],
      ['phxqueue_rpc_requests_in_flight', 'Requests that are being processed', 'requests_in_work'],
      ['phxqueue_rpc_requests_in_work', 'Deprecated: use phxqueue_rpc_requests_in_flight', 'requests_in_work'],
      ['phxqueue_rpc_buffered_bytes', 'Bytes held for requests and replies', 'buffered_bytes'],
      ['phxqueue_rpc_overloads', 'Connections and requests refused for lack of room since the start', 'overloads'],
      ['phxqueue_rpc_oversized', 'Requests refused for their size since the start', 'oversized'],
      ['phxqueue_rpc_malformed', 'Requests that could not be understood since the start', 'malformed'],
    ] as const) {
      this.gauge(name, help, [], (set) => set(rpc.stats()[read]));
    }
  }
}

/** A counter or a gauge. */
interface Metric {
  reset(): void;
  labels(...values: string[]): { inc(value: number): void };
}

function readWhenAsked(make: (collect: () => void) => Metric, labelNames: readonly string[], read: ReadValues): void {
  const metric = make(() => {
    metric.reset();
    read((value, ...labels) => {
      assert(labels.length === labelNames.length, 'a value has all its labels');
      metric.labels(...labels).inc(value);
    });
  });
}

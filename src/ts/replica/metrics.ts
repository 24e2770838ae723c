/** The metrics that stores and lock servers share. Dashboards depend on the names, so they must not change. */
import { Counter, Gauge, Histogram, type Registry } from 'prom-client';
import { assert } from '../errors.js';
import { Observations } from '../ops/observations.js';
import type { CommitObserver } from '../paxos/driver/commit_observer.js';
import type { PaxosNode } from '../paxos/node.js';
import { retCodeName } from '../protocol/ret_code.js';
import type { RpcServer } from '../rpc/server/server.js';
import type { LogEngine } from '../wal/engine.js';
import type { TransferReason } from './leadership/balancer.js';

const LATENCY_BUCKETS_S = [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5];

/** The components of a running replica that a scrape reads. */
export interface ReplicaParts {
  readonly node: PaxosNode;
  readonly log: LogEngine;
  readonly rpc: RpcServer;
  /** Returns true while the data folder holds a damaged log that was moved out of use. */
  readonly isQuarantined: () => boolean;
}

/** Reports a metric's current values by calling `set` once per combination of labels. */
type ReadValues = (set: (value: number, ...labels: string[]) => void) => void;

/** The request statistics of one RPC method. */
interface MethodStats {
  /** The number of responses, by return code. */
  readonly results: Map<number, number>;
  readonly latencies_s: Observations;
}

/** Counts requests as they complete. Most other values are read from the replica's components at scrape time. */
export class ReplicaMetrics {
  readonly registry: Registry;
  /** For the Paxos node, which does not depend on metrics. */
  readonly commits: CommitObserver;
  readonly #service: string;
  readonly #latency: Histogram<'method'>;
  readonly #transfers: Counter<'reason' | 'result'>;
  /** By method. */
  readonly #method_stats = new Map<string, MethodStats>();
  #node: PaxosNode | null = null;

  /** `service` ("store" or "lock") becomes part of the metric names. */
  constructor(registry: Registry, service: string) {
    this.registry = registry;
    this.#service = service;
    const registers = [registry];
    this.counter(
      `phxqueue_${service}_requests_total`,
      'Requests answered, by method and result',
      ['method', 'result'],
      (set) => {
        for (const [method, { results }] of this.#method_stats) {
          for (const [result, requests] of results) set(requests, method, retCodeName(result));
        }
      },
    );
    this.#latency = new Histogram({
      name: `phxqueue_${service}_request_seconds`,
      help: 'Time from receiving a complete request to its response',
      labelNames: ['method'],
      buckets: LATENCY_BUCKETS_S,
      registers,
      collect: () => {
        for (const { latencies_s } of this.#method_stats.values()) latencies_s.flush();
      },
    });
    this.#transfers = new Counter({
      name: `phxqueue_${service}_leadership_transfers_total`,
      help:
        'Attempts to transfer the leadership of a Paxos group to another node, by result and reason: home ' +
        '(the other node is preferred as leader), rate (this node leads too many groups), disk_full, ' +
        'slow_disk or link (the other node reaches a peer that this one cannot reach)',
      labelNames: ['reason', 'result'],
      registers,
    });
    this.commits = this.#observeCommits(registers);
  }

  #observeCommits(registers: Registry[]): CommitObserver {
    const proposals = new Map<string, number>();
    this.counter('phxqueue_paxos_proposals_total', 'Completed proposals, by result', ['result'], (set) => {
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
      'Time from proposing a command until this node applied it or the proposal failed',
      LATENCY_BUCKETS_S,
    );
    const append_s = histogram(
      'phxqueue_log_append_seconds',
      'Time from appending records to the log until they were durable',
      LATENCY_BUCKETS_S,
    );
    const append_records = histogram(
      'phxqueue_log_append_batch_records',
      'Number of records in each append to the write-ahead log',
      [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000],
    );
    return {
      proposalEnded(_group, result, elapsed_ms) {
        proposals.set(result, (proposals.get(result) ?? 0) + 1);
        proposal_s.observe(elapsed_ms / 1_000);
      },
      appendEnded(records, _bytes, elapsed_ms) {
        append_s.observe(elapsed_ms / 1_000);
        append_records.observe(records);
      },
    };
  }

  /** Counts a request that was answered with `result` after `elapsed_ms`. */
  answered(method: string, result: number, elapsed_ms: number): void {
    let method_stats = this.#method_stats.get(method);
    if (method_stats === undefined) {
      method_stats = { results: new Map(), latencies_s: new Observations(this.#latency.labels(method)) };
      this.#method_stats.set(method, method_stats);
    }
    const { results, latencies_s } = method_stats;
    results.set(result, (results.get(result) ?? 0) + 1);
    latencies_s.observe(elapsed_ms / 1_000);
  }

  /** Counts one leadership transfer attempt. */
  countTransfer(reason: TransferReason, done: boolean): void {
    this.#transfers.labels(reason, done ? 'done' : 'failed').inc();
  }

  /** Registers the gauges. Call it once the replica has started all its components. */
  observe(parts: ReplicaParts): void {
    this.#node = parts.node;
    this.#observeGroups(parts);
    this.#observeLog(parts);
    this.#observePeers(parts.node);
    this.#observeRpc(parts.rpc);
  }

  /** Registers a counter that is read at scrape time, so that hot paths can count without calling prom-client. */
  counter(name: string, help: string, labelNames: readonly string[], read: ReadValues): void {
    const registers = [this.registry];
    collectOnScrape((collect) => new Counter({ name, help, labelNames, registers, collect }), labelNames, read);
  }

  /** False until the replica has caught up with the masters for the first time since its start. */
  get has_caught_up(): boolean {
    return this.#node?.hasCaughtUp() !== false;
  }

  /** Registers a gauge that is read at scrape time. */
  gauge(name: string, help: string, labelNames: readonly string[], read: ReadValues): void {
    const registers = [this.registry];
    collectOnScrape((collect) => new Gauge({ name, help, labelNames, registers, collect }), labelNames, read);
  }

  /** Registers a counter if the name ends in `_total`, and otherwise a gauge. */
  #unlabelled(name: string, help: string, read: () => number): void {
    this[name.endsWith('_total') ? 'counter' : 'gauge'](name, help, [], (set) => set(read()));
  }

  #observeGroups({ node }: ReplicaParts): void {
    const perGroup = (name: string, help: string, read: (group: number) => number): void => {
      this.gauge(name, help, ['group'], (set) => {
        for (let group = 0; group < node.groups; group += 1) set(read(group), String(group));
      });
    };
    perGroup(`phxqueue_${this.#service}_master`, '1 if this node is master of the Paxos group', (group) =>
      node.mastership(group).role === 'master' ? 1 : 0,
    );
    perGroup(
      `phxqueue_${this.#service}_master_replica`,
      'Number of the node that leads the Paxos group, counted from 1; 0 if unknown',
      (group) => {
        const mastership = node.mastership(group);
        if (mastership.role === 'follower') return mastership.master;
        return mastership.role === 'master' ? node.self : 0;
      },
    );
    perGroup(
      'phxqueue_paxos_chosen_instance',
      'Log position up to which this node knows all entries to be chosen (committed)',
      (group) => node.status(group).chosen_through,
    );
    perGroup('phxqueue_paxos_applied_instance', 'Highest log position that this node has applied', (group) =>
      node.appliedThrough(group),
    );
    perGroup(
      'phxqueue_paxos_checkpoint_instance',
      'Last log position that the newest checkpoint covers; 0 if there is no checkpoint',
      (group) => node.status(group).checkpoint,
    );
    perGroup(
      'phxqueue_paxos_first_retained_instance',
      'Lowest log position that the log keeps',
      (group) => node.status(group).first_retained,
    );
    perGroup(
      'phxqueue_paxos_suspended',
      '1 while the Paxos group is suspended on this node, to install a checkpoint or to fetch damaged entries',
      (group) => (node.status(group).is_suspended ? 1 : 0),
    );
    perGroup(
      'phxqueue_paxos_fetches',
      "1 while this node, to catch up from a peer's checkpoint, fetches the log entries that the " +
        'checkpoint refers to; the Paxos group is not suspended meanwhile',
      (group) => (node.status(group).fetches ? 1 : 0),
    );
    perGroup(
      'phxqueue_paxos_lease_seconds',
      'Length of the lease that this node asks for when it leads the Paxos group',
      (group) => node.status(group).lease_ms / 1_000,
    );
    perGroup(
      'phxqueue_paxos_waiting_proposals',
      'Proposals that wait because the leader already has the maximum number of log entries in flight',
      (group) => node.status(group).waiting,
    );
  }

  #observeLog({ log, isQuarantined }: ReplicaParts): void {
    for (const [name, help, read] of [
      ['phxqueue_log_segments', 'Segment files of the write-ahead log', () => log.stats().segments],
      ['phxqueue_log_disk_bytes', 'Bytes of all files of the log', () => log.stats().disk_bytes],
      ['phxqueue_log_live_bytes', 'Bytes of the log records that are still needed', () => log.stats().live_bytes],
      [
        'phxqueue_log_rewritten_bytes_total',
        'Bytes of still needed records that compaction has copied out of mostly obsolete segment files since ' +
          'the start of the process',
        () => log.stats().rewritten_bytes,
      ],
      [
        'phxqueue_log_low_on_space',
        '1 while the disk has no space for another segment file; new data is refused if this holds for a ' +
          'majority of the nodes',
        () => (log.low_on_space ? 1 : 0),
      ],
      [
        'phxqueue_log_quarantined',
        '1 while the data folder holds a damaged log that was moved out of use',
        () => (isQuarantined() ? 1 : 0),
      ],
      [
        'phxqueue_log_index_bytes',
        'Memory used by the index that locates entries in the segment files',
        () => log.stats().index_bytes,
      ],
      [
        'phxqueue_log_appended_records_total',
        'Records appended to the write-ahead log since the start of the process',
        () => log.stats().appended_records,
      ],
      [
        'phxqueue_log_appended_bytes_total',
        'Bytes appended to the write-ahead log since the start of the process',
        () => log.stats().appended_bytes,
      ],
      [
        'phxqueue_log_written_bytes_total',
        'Bytes that the log has written to disk since the start of the process, including the zeros that fill ' +
          'new segment files',
        () => log.stats().written_bytes,
      ],
      [
        'phxqueue_log_syncs_total',
        'Syncs of the write-ahead log to disk since the start of the process',
        () => log.stats().syncs,
      ],
    ] as const) {
      this.#unlabelled(name, help, read);
    }
  }

  #observePeers(node: PaxosNode): void {
    this.gauge(
      'phxqueue_paxos_feature_level',
      'Lowest feature level of any Paxos group; the level says which replicated commands are enabled, and ' +
        'rises after an upgrade',
      [],
      (set) => set(Math.min(...node.upgrade.levels)),
    );
    this.gauge('phxqueue_paxos_feature_level_max', 'Highest feature level that this release supports', [], (set) =>
      set(node.upgrade.level_max),
    );
    this.gauge(
      'phxqueue_paxos_votes',
      '1 if this node votes in Paxos, 0 while it has yet to join or rejoin as a voter',
      [],
      (set) => set(node.votes ? 1 : 0),
    );
    this.gauge(
      'phxqueue_paxos_members_mismatch',
      '1 while the configured nodes differ from the members that the Paxos groups have agreed on',
      [],
      (set) => set(node.membership.config_drift === '' ? 0 : 1),
    );
    this.gauge(
      'phxqueue_paxos_round_trip_seconds',
      'Round-trip time of the last heartbeat to a peer; reported only while this node leads a Paxos group',
      ['replica'],
      (set) => {
        for (const [replica, took_ms] of node.round_trips) set(took_ms / 1_000, String(replica));
      },
    );
    for (const [name, help, read] of [
      ['phxqueue_paxos_connected_peers', 'Nodes that this one is connected to', 'connected_peers'],
      ['phxqueue_paxos_sent_bytes_total', 'Bytes sent to other nodes since the start of the process', 'sent_bytes'],
      [
        'phxqueue_paxos_received_bytes_total',
        'Bytes received from other nodes since the start of the process',
        'received_bytes',
      ],
      [
        'phxqueue_paxos_dropped_messages_total',
        'Messages to other nodes that could not be sent since the start of the process',
        'dropped_messages',
      ],
    ] as const) {
      this.#unlabelled(name, help, () => node.router.stats()[read]);
    }
  }

  #observeRpc(rpc: RpcServer): void {
    for (const [name, help, read] of [
      ['phxqueue_rpc_connections', 'Open client connections', 'connections'],
      ['phxqueue_rpc_requests_in_flight', 'Requests that are being processed', 'requests_in_work'],
      ['phxqueue_rpc_buffered_bytes', 'Bytes of requests and replies that are buffered in memory', 'buffered_bytes'],
      [
        'phxqueue_rpc_overloads_total',
        'Connections and requests refused because of overload since the start of the process',
        'overloads',
      ],
      [
        'phxqueue_rpc_oversized_total',
        'Requests refused because they were too large since the start of the process',
        'oversized',
      ],
      ['phxqueue_rpc_malformed_total', 'Malformed requests received since the start of the process', 'malformed'],
    ] as const) {
      this.#unlabelled(name, help, () => rpc.stats()[read]);
    }
  }
}

/** A counter or a gauge. */
interface Metric {
  reset(): void;
  labels(...values: string[]): { inc(value: number): void };
}

function collectOnScrape(make: (collect: () => void) => Metric, labelNames: readonly string[], read: ReadValues): void {
  const metric = make(() => {
    metric.reset();
    read((value, ...labels) => {
      assert(labels.length === labelNames.length, 'a metric value needs one value per label');
      metric.labels(...labels).inc(value);
    });
  });
}

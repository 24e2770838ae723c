/**
 * This folder holds the scheduler. Consumers report their load to the leading scheduler and receive every consumer's
 * weight, which determines how the queues are divided. This file connects configuration, leader election, balancing,
 * the RPC server and the admin pages.
 */

import { isDeepStrictEqual } from 'node:util';
import type { Registry } from 'prom-client';
import type { Logger } from '../common/diagnostics/logger.js';
import { formatAddress } from '../common/net/address.js';
import { type GlobalConfig, loadGlobalConfig } from '../config/global_config.js';
import { isScheduler } from '../config/server/own_address.js';
import type { SchedulerConf } from '../config/server/server_conf.js';
import { ConfigWatch } from '../config/watch.js';
import { LockClient } from '../lock_client/lock_client.js';
import { AdminServer, type Condition } from '../ops/admin.js';
import { configMetrics } from '../ops/config_metrics.js';
import { tlsMetrics } from '../ops/tls_metrics.js';
import { RpcServer } from '../rpc/server/server.js';
import { scheduler_events } from './events.js';
import { leaderRule } from './identity.js';
import { type LeaderRule, Leadership } from './leadership.js';
import { SchedulerMetrics } from './metrics.js';
import { SchedulerService } from './service.js';
import { TopicBalances } from './topics.js';

/** How often the scheduler checks whether a balancing round is due, in milliseconds. */
const TICK_MS = 250;
/** How long in-flight requests may run during shutdown, in milliseconds. */
const CLOSE_GRACE_MS = 1_000;
const BODY_BYTES_MAX = 64 * 1024;

/** The rule for a scheduler that was removed from the configuration: it never leads. */
const RETIRED: LeaderRule = { kind: 'fixed', leads: false };

/** Options of `startScheduler`. */
export interface SchedulerOptions {
  readonly logger: Logger;
  readonly registry: Registry;
  /** Called at most once, with an unexpected error. */
  readonly onFatal: (error: unknown) => void;
  /** A monotonic clock in milliseconds. Tests substitute their own. */
  readonly now_ms?: () => number;
}

/** Starts a scheduler and resolves once it listens. On failure it stops everything and throws PhxError CONFIG. */
export async function startScheduler(conf: SchedulerConf, options: SchedulerOptions): Promise<Scheduler> {
  const onWarning = (line: string): void => options.logger.warn(line);
  const config = loadGlobalConfig(conf.global_config_path, { onWarning });
  const scheduler = new Scheduler(conf, config, options);
  try {
    await scheduler.start();
  } catch (error) {
    await scheduler.close();
    throw error;
  }
  return scheduler;
}

/** A running scheduler. Create it with `startScheduler`. */
export class Scheduler {
  readonly #conf: SchedulerConf;
  readonly #options: SchedulerOptions;
  readonly #now_ms: () => number;
  readonly #metrics: SchedulerMetrics;
  readonly #balances: TopicBalances;
  readonly #stops: (() => Promise<void> | void)[] = [];
  #config: GlobalConfig;
  #rule: LeaderRule;
  #leadership: Leadership | null = null;
  #campaign_restart: Promise<void> = Promise.resolve();
  #rpc: RpcServer | null = null;
  #admin: AdminServer | null = null;
  #closing: Promise<void> | null = null;

  constructor(conf: SchedulerConf, config: GlobalConfig, options: SchedulerOptions) {
    this.#conf = conf;
    this.#options = options;
    this.#config = config;
    this.#now_ms = options.now_ms ?? (() => performance.now());
    this.#rule = this.#ruleOf(config);
    this.#balances = new TopicBalances(config, this.#now_ms());
    this.#metrics = new SchedulerMetrics(options.registry, () => ({
      leads: this.leads,
      consumers: this.#balances.counts,
    }));
  }

  /** Starts the servers and the election. Only `startScheduler` calls this. */
  async start(): Promise<void> {
    await this.#listen();
    await this.#listenAdmin();
    this.#watchConfig();
    const timer = setInterval(() => this.#tick(), TICK_MS);
    this.#stops.push(() => clearInterval(timer));
    this.#leadership = this.#campaign();
    this.#stops.push(() => this.#campaign_restart);
    // `close` calls the `#stops` callbacks in reverse order, so the scheduler resigns first and a successor can take
    // over early.
    this.#stops.push(() => this.#leadership?.close());
  }

  /** A summary for the startup log line. */
  get description(): string {
    const { bind_ip, port } = this.#conf.server;
    return `serves weights on ${formatAddress(bind_ip, port)} (topic ${this.#conf.topic})`;
  }

  get admin_port(): number | null {
    return this.#admin?.port ?? null;
  }

  /** True only while this scheduler is certain that it leads. */
  get leads(): boolean {
    return this.#leadership?.leads ?? false;
  }

  /** The scheduler is ready if the leader is fixed or the lock servers answer. */
  ready(): Condition {
    if (this.#leadership === null || this.#closing !== null) return { ok: false, reason: 'the server is not running' };
    const { not_ready_reason } = this.#leadership;
    return { ok: not_ready_reason === null, reason: not_ready_reason ?? '' };
  }

  /** Resigns leadership, then stops. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    for (const stop of this.#stops.toReversed()) await stop();
  }

  async #listen(): Promise<void> {
    const { server } = this.#conf;
    const { logger, onFatal } = this.#options;
    const service = new SchedulerService({
      leads: () => this.leads,
      find: (topic_id) => this.#balances.find(topic_id),
      now_ms: this.#now_ms,
      logger,
      onAnswer: (method, result, elapsed_ms) => this.#metrics.answered(method, result, elapsed_ms),
    });
    const rpc = await RpcServer.listen({
      host: server.listen_ip,
      port: server.port,
      tls: server.tls,
      plain: server.plain,
      service: 'scheduler',
      methods: service.methods,
      limits: {
        body_bytes_max: BODY_BYTES_MAX,
        requests_max: server.requests_max,
        connections_max: server.connections_max,
        idle_timeout_ms: server.socket_timeout_ms,
        request_timeout_ms: server.socket_timeout_ms,
      },
      logger,
      onBug: onFatal,
    });
    this.#rpc = rpc;
    tlsMetrics(this.#options.registry, 'server', server);
    this.#stops.push(() => rpc.close(CLOSE_GRACE_MS));
  }

  async #listenAdmin(): Promise<void> {
    const { admin } = this.#conf;
    if (admin === null) return;
    const { logger, registry } = this.#options;
    const server = await AdminServer.listen({
      host: admin.ip,
      port: admin.port,
      registry,
      health: () => ({ ok: true, reason: '' }),
      ready: () => this.ready(),
      status: () => ({
        leads: this.leads,
        leader: this.#rule.kind,
        // Only the leader receives load reports.
        ...(this.leads ? { topics: this.#balances.state(this.#now_ms()) } : {}),
        rpc: this.#rpc?.stats(),
      }),
    });
    this.#admin = server;
    this.#stops.push(() => server.close());
    logger.info({ url: `http://${formatAddress(admin.ip, server.port)}/` }, 'serving admin pages');
  }

  #watchConfig(): void {
    const { logger, registry } = this.#options;
    const watch = new ConfigWatch({
      config: this.#config,
      accept: (config) => this.#applyConfig(config),
      logger,
    });
    configMetrics(registry, () => watch.state);
    this.#stops.push(() => watch.close());
  }

  /** Applies a changed configuration. If it is invalid, throws PhxError CONFIG and changes nothing. */
  #applyConfig(config: GlobalConfig): void {
    const rule = this.#isListed(config) ? this.#ruleOf(config) : RETIRED;
    if (rule === RETIRED && this.#rule !== RETIRED) {
      this.#options.logger.warn(
        'this scheduler was removed from the configuration; it does not lead and can be stopped',
      );
    }
    const election_changed = !isDeepStrictEqual(
      [rule, this.#locksOf(config)],
      [this.#rule, this.#locksOf(this.#config)],
    );
    this.#config = config;
    this.#rule = rule;
    this.#balances.configure(config, this.#now_ms());
    if (election_changed) this.#campaign_restart = this.#campaign_restart.then(() => this.#restartCampaign());
  }

  async #restartCampaign(): Promise<void> {
    await this.#leadership?.close();
    if (this.#closing === null) this.#leadership = this.#campaign();
  }

  #campaign(): Leadership {
    const { logger } = this.#options;
    const { server, topic, global_config_path } = this.#conf;
    return new Leadership({
      rule: this.#rule,
      openLocks: () =>
        LockClient.open({
          global_config_path,
          topic,
          tls: server.tls,
          // The client id includes the port, because schedulers may share a machine.
          client_id: formatAddress(server.bind_ip, server.port),
          // The scheduler already logs the warnings about these configuration files, so do not log them twice.
          onWarning: () => undefined,
        }),
      onLead: () => {
        this.#balances.begin(this.#now_ms());
        this.#metrics.elected();
        scheduler_events.lead.publish({ leads: true });
        logger.info('this scheduler leads');
      },
      onEnd: (reason) => {
        scheduler_events.lead.publish({ leads: false });
        logger.info({ reason }, 'this scheduler stopped leading');
      },
      logger,
      onBug: this.#options.onFatal,
    });
  }

  #tick(): void {
    if (!this.leads) return;
    for (const { topic_name, round } of this.#balances.tick(this.#now_ms())) {
      this.#metrics.round(round);
      scheduler_events.round.publish({ topic_name, ...round });
      const { logger } = this.#options;
      const topic = topic_name;
      for (const { ip, port } of round.died)
        logger.info({ topic, consumer: formatAddress(ip, port) }, 'consumer stopped reporting; reassigning its queues');
      for (const { ip, port } of round.revived)
        logger.info({ topic, consumer: formatAddress(ip, port) }, 'consumer is reporting again');
      if (round.reweighed > 0) logger.info({ topic, consumers: round.reweighed }, 'changed consumer weights');
    }
  }

  #ruleOf(config: GlobalConfig): LeaderRule {
    const { topic, file } = this.#conf;
    return leaderRule(config.requireTopic(topic, { file, key: 'Scheduler.Topic' }), this.#conf);
  }

  #isListed(config: GlobalConfig): boolean {
    const { bind_ip: ip, port } = this.#conf.server;
    const files = config.topicByName(this.#conf.topic);
    return files !== undefined && isScheduler(files, { ip, port });
  }

  #locksOf(config: GlobalConfig): unknown {
    return config.topicByName(this.#conf.topic)?.locks;
  }
}

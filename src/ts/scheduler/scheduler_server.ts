/** A scheduler as it runs: configuration, leadership, balances, requests and admin pages. */

import { isDeepStrictEqual } from 'node:util';
import type { Registry } from 'prom-client';
import type { Logger } from '../common/logger.js';
import { type GlobalConfig, loadGlobalConfig } from '../config/global_config.js';
import { isScheduler } from '../config/server/own_address.js';
import type { SchedulerConf } from '../config/server/server_conf.js';
import { ConfigWatch } from '../config/watch.js';
import { LockClient } from '../lock_client/lock_client.js';
import { AdminServer, type Condition } from '../ops/admin.js';
import { configMetrics } from '../ops/config_metrics.js';
import { RpcServer } from '../rpc/server/server.js';
import { scheduler_events } from './events.js';
import { leaderRule } from './identity.js';
import { type LeaderRule, Leadership } from './leadership.js';
import { SchedulerMetrics } from './metrics.js';
import { SchedulerService } from './service.js';
import { TopicBalances } from './topics.js';

/** How often is looked whether a round is due, in milliseconds. */
const TICK_MS = 250;
/** How long requests in work may take once the scheduler stops, in milliseconds. */
const CLOSE_GRACE_MS = 1_000;
const BODY_BYTES_MAX = 64 * 1024;

/** Of one that was taken out of the configuration: consumers ask the others. */
const RETIRED: LeaderRule = { kind: 'fixed', leads: false };

/** What a scheduler needs from the process around it. */
export interface SchedulerOptions {
  readonly logger: Logger;
  readonly registry: Registry;
  /** Something happened that must not. Called at most once. */
  readonly onFatal: (error: unknown) => void;
  /** A clock that never goes back, in milliseconds; tests have their own. */
  readonly now_ms?: () => number;
}

/** Starts a scheduler; resolves once it listens. Throws PhxError CONFIG; nothing is left running then. */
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

/** See the head of this file; made by `startScheduler`. */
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
  #following: Promise<void> = Promise.resolve();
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

  /** See `startScheduler`. Called once. */
  async start(): Promise<void> {
    await this.#listen();
    await this.#listenAdmin();
    this.#watchConfig();
    const timer = setInterval(() => this.#tick(), TICK_MS);
    this.#stops.push(() => clearInterval(timer));
    this.#leadership = this.#compete();
    this.#stops.push(() => this.#following);
    // First of all others are told that they can lead.
    this.#stops.push(() => this.#leadership?.close());
  }

  /** What it does, for people. */
  get description(): string {
    const { bind_ip, port } = this.#conf.server;
    return `serves weights on ${bind_ip}:${port} (topic ${this.#conf.topic})`;
  }

  get admin_port(): number | null {
    return this.#admin?.port ?? null;
  }

  /** Whether it certainly leads at this moment. */
  get leads(): boolean {
    return this.#leadership?.leads ?? false;
  }

  /** Whether a leader can be elected, or is. */
  ready(): Condition {
    if (this.#leadership === null || this.#closing !== null) return { ok: false, reason: 'it does not run' };
    const { obstacle } = this.#leadership;
    return { ok: obstacle === null, reason: obstacle ?? '' };
  }

  /** Stops; gives the lead up first. */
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
        // Others hear nothing from the consumers.
        ...(this.leads ? { topics: this.#balances.state(this.#now_ms()) } : {}),
        rpc: this.#rpc?.stats(),
      }),
    });
    this.#admin = server;
    this.#stops.push(() => server.close());
    logger.info(`admin pages on http://${admin.ip}:${server.port}/`);
  }

  #watchConfig(): void {
    const { logger, registry } = this.#options;
    const watch = new ConfigWatch({
      config: this.#config,
      accept: (config) => this.#use(config),
      logger,
    });
    configMetrics(registry, () => watch.state);
    this.#stops.push(() => watch.close());
  }

  /** Puts a changed configuration to work. Throws PhxError CONFIG, and nothing changes. */
  #use(config: GlobalConfig): void {
    const rule = this.#isListed(config) ? this.#ruleOf(config) : RETIRED;
    if (rule === RETIRED && this.#rule !== RETIRED) {
      this.#options.logger.warn('the configuration lists this scheduler no more: it does not lead, and can be stopped');
    }
    const again = !isDeepStrictEqual([rule, this.#locksOf(config)], [this.#rule, this.#locksOf(this.#config)]);
    this.#config = config;
    this.#rule = rule;
    this.#balances.configure(config, this.#now_ms());
    if (again) this.#following = this.#following.then(() => this.#competeAnew());
  }

  async #competeAnew(): Promise<void> {
    await this.#leadership?.close();
    if (this.#closing === null) this.#leadership = this.#compete();
  }

  #compete(): Leadership {
    const { logger } = this.#options;
    const { server, topic, global_config_path } = this.#conf;
    return new Leadership({
      rule: this.#rule,
      openLocks: () =>
        LockClient.open({
          global_config_path,
          topic,
          // The address with its port: schedulers may share a machine.
          client_id: `${server.bind_ip}:${server.port}`,
          // The scheduler reads the same files and logs their warnings.
          onWarning: () => undefined,
        }),
      onLead: () => {
        this.#balances.begin(this.#now_ms());
        this.#metrics.elected();
        scheduler_events.lead.publish({ leads: true });
        logger.info('this scheduler leads');
      },
      onEnd: (why) => {
        scheduler_events.lead.publish({ leads: false });
        logger.info(`this scheduler leads no more: ${why}`);
      },
      log: (level, line) => logger[level](line),
      onDefect: this.#options.onFatal,
    });
  }

  #tick(): void {
    if (!this.leads) return;
    for (const { topic_name, round } of this.#balances.tick(this.#now_ms())) {
      this.#metrics.round(round);
      scheduler_events.round.publish({ topic_name, ...round });
      const say = (what: string): void => this.#options.logger.info(`topic ${topic_name}: ${what}`);
      for (const { ip, port } of round.died) say(`consumer ${ip}:${port} is silent, its queues go to others`);
      for (const { ip, port } of round.revived) say(`consumer ${ip}:${port} is back`);
      if (round.reweighed > 0) say(`${round.reweighed} consumers have another weight`);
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

/** The entry point of a worker process. It serves the queues that its parent assigns, and exits with the parent. */
import {
  type LogFields,
  type Logger,
  type LogLevel,
  type LogMethod,
  withPlainValues,
} from '../../common/diagnostics/logger.js';
import { loadGlobalConfig, type TopicFiles } from '../../config/global_config.js';
import type { Topic } from '../../config/schema.js';
import { errorStack, PhxError } from '../../errors.js';
import { consumer_events } from '../events.js';
import type { CrashBackup } from '../fetch/session.js';
import { ConsumerRuntime } from '../runtime.js';
import { StatsCollector } from '../stats.js';
import { loadHandlers } from './handler_modules.js';
import { WorkerLimits } from './worker_limits.js';
import { type ConfigTexts, type FromWorker, isToWorker, type ToWorker } from './worker_messages.js';

type Start = Extract<ToWorker, { readonly kind: 'start' }>;
type Assign = Extract<ToWorker, { readonly kind: 'assign' }>;

/** How often the worker reports its stats and progress. The reports also show the parent that it is responsive. */
const REPORT_MS = 1_000;
/** How often the worker checks its memory and age. */
const LIMIT_CHECK_MS = 10_000;

const stats = new StatsCollector();
const logger: Logger = { debug: relay('debug'), info: relay('info'), warn: relay('warn'), error: relay('error') };
let runtime: ConsumerRuntime | undefined;
let stopping = false;
/** How long running handlers get to finish when the worker stops without a request from its parent. */
let own_grace_ms = 0;
let loadFiles: ((config: ConfigTexts) => TopicFiles) | undefined;
/** An assignment that arrived while the handler modules were loading. */
let pending_assign: Assign | undefined;

function send(message: FromWorker, onSent: () => void = () => undefined): void {
  if (process.send === undefined || !process.connected) onSent();
  else process.send(message, onSent);
}

/** Returns a log method that sends its message and fields to the parent. */
function relay(level: LogLevel): LogMethod {
  return (first: LogFields | string, message: string = ''): void => {
    if (typeof first === 'string') send({ kind: 'log', level, message: first });
    else send({ kind: 'log', level, message, fields: withPlainValues(first) });
  };
}

async function start({ index, settings, config, queues, crashes }: Start): Promise<void> {
  own_grace_ms = settings.grace_ms;
  loadFiles = (config) => {
    // No `onWarning`: the parent has already logged the warnings.
    const loaded = loadGlobalConfig(settings.global_config_path, { texts: new Map(config) });
    return loaded.requireTopic(settings.topic_name, { file: settings.global_config_path, key: 'topic' });
  };
  const files = loadFiles(config);
  send({ kind: 'loading' });
  const loaded = await loadHandlers(settings.handler_modules);
  if (stopping) return;
  runtime = new ConsumerRuntime({
    files,
    queues,
    ...loaded,
    settings: settings.serving,
    stats,
    crashBackupOf: crashBackups(crashes),
    logger,
    onHung: (item) => {
      logger.error({ worker: index, worker_pid: process.pid, ...item }, 'a handler hangs; replacing its worker');
      stop(own_grace_ms);
    },
  });
  if (pending_assign !== undefined) assign(pending_assign);
  setInterval(() => {
    send({ kind: 'stats', report: stats.take() });
    send({ kind: 'progress', queues: runtime?.progress ?? [] });
  }, REPORT_MS);
  watchLimits(files.topic.topic, index);
  consumer_events.worker_run.publish({ pid: process.pid, queues: queues.length });
  send({ kind: 'ready' });
}

/**
 * Creates the backup of each queue's crash history, which lists the items that were in flight when earlier workers
 * died. A backup starts with the history that the previous worker saved, and sends updates to the parent.
 */
function crashBackups(crashes: Start['crashes']): (queue_key: string) => CrashBackup {
  const inherited = new Map(Object.entries(crashes));
  return (queue_key) => ({
    take: () => {
      const saved = inherited.get(queue_key) ?? [];
      inherited.delete(queue_key);
      return saved.map(([cursor_id, isolated]) => ({ cursor_id: BigInt(cursor_id), isolated }));
    },
    save: (history) => {
      send({
        kind: 'crashes',
        queue_key,
        crashes: history.map(({ cursor_id, isolated }) => [Number(cursor_id), isolated]),
      });
    },
  });
}

function assign(assigned: Assign): void {
  if (runtime === undefined || loadFiles === undefined) pending_assign = assigned;
  else runtime.use(loadFiles(assigned.config), assigned.queues);
}

/** Stops the worker when it exceeds its memory or age limit. The parent then replaces it. */
function watchLimits(topic: Topic, index: number): void {
  const limits = new WorkerLimits(topic, index);
  const check = (): void => {
    const memory_bytes = process.memoryUsage.rss();
    const reason = limits.exceeded(memory_bytes, process.uptime());
    if (reason === null) return;
    logger.warn({ worker: index, worker_pid: process.pid, reason }, 'worker exceeded a limit; replacing it');
    consumer_events.worker_limit.publish({ pid: process.pid, reason });
    stop(own_grace_ms, limits.exceeded(memory_bytes, 0) !== null);
  };
  setInterval(check, LIMIT_CHECK_MS);
}

function stop(grace_ms: number, out_of_memory = false): void {
  if (stopping) return;
  stopping = true;
  const stopped = runtime === undefined ? Promise.resolve() : runtime.stop(grace_ms, out_of_memory);
  void stopped.then(() => send({ kind: 'stats', report: stats.take() }, () => process.exit(0)));
}

/** Reports a failed start and exits. The parent logs the reason and starts another worker. */
function fail(error: unknown): void {
  const reason = error instanceof PhxError ? error.message : errorStack(error);
  send({ kind: 'failed', reason }, () => process.exit(1));
}

process.on('message', (message) => {
  if (!isToWorker(message)) return;
  if (message.kind === 'stop') stop(message.grace_ms);
  else if (message.kind === 'assign') assign(message);
  else start(message).catch(fail);
});
// A worker whose parent has died would miss reassignments, so it exits at once. Its unacknowledged items are
// redelivered.
process.on('disconnect', () => process.exit(1));
// These signals reach the whole process group. The parent receives them too, and decides when workers stop.
for (const signal of ['SIGINT', 'SIGHUP'] as const) process.on(signal, () => undefined);
// Without a listener, Node.js answers this signal by opening its inspector, a port that runs any code.
process.on('SIGUSR1', () => undefined);
process.on('SIGTERM', () => stop(own_grace_ms));
// A closed standard output must not stop the handlers.
process.stdout.on('error', () => undefined);

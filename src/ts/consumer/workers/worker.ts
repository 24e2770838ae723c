/** The program of a worker process: serves the queues that its parent assigns to it, as long as the parent lives. */
import { loadGlobalConfig, type TopicFiles } from '../../config/global_config.js';
import type { Topic } from '../../config/schema.js';
import { PhxError } from '../../errors.js';
import type { Log } from '../assigned_queue.js';
import { consumer_events } from '../events.js';
import type { CrashBackup } from '../fetch/session.js';
import { QueueServer } from '../runtime.js';
import { Tally } from '../stats.js';
import { loadHandlers } from './handler_modules.js';
import { WorkerLimits } from './worker_limits.js';
import { type ConfigTexts, type FromWorker, isToWorker, type ToWorker } from './worker_messages.js';

type Start = Extract<ToWorker, { readonly kind: 'start' }>;
type Assign = Extract<ToWorker, { readonly kind: 'assign' }>;

/** How often the parent gets figures, in milliseconds. */
const TALLY_MS = 1_000;
/** How often memory and age are looked at, in milliseconds. */
const LIMIT_CHECK_MS = 10_000;

const tally = new Tally();
const log: Log = (level, line) => tell({ kind: 'log', level, line });
let server: QueueServer | undefined;
let stopping = false;
/** How long handlers may take to finish when the worker stops of its own accord, in milliseconds. */
let own_grace_ms = 0;
let loadFiles: ((config: ConfigTexts) => TopicFiles) | undefined;
/** What was assigned while the handlers were being loaded. */
let waiting: Assign | undefined;

function tell(message: FromWorker, onSent: () => void = () => undefined): void {
  if (process.send === undefined || !process.connected) onSent();
  else process.send(message, onSent);
}

async function start({ index, settings, config, queues, crashes }: Start): Promise<void> {
  own_grace_ms = settings.grace_ms;
  loadFiles = (config) => {
    // The parent has shown the warnings.
    const loaded = loadGlobalConfig(settings.global_config_path, { texts: new Map(config) });
    return loaded.requireTopic(settings.topic_name, { file: settings.global_config_path, key: 'topic' });
  };
  const files = loadFiles(config);
  tell({ kind: 'loading' });
  const loaded = await loadHandlers(settings.handler_modules);
  if (stopping) return;
  server = new QueueServer({
    files,
    queues,
    ...loaded,
    settings: settings.serving,
    tally,
    crashBackupOf: crashBackups(crashes),
    log,
    onHung: (reason) => {
      log(
        'error',
        `a handler hangs in worker ${index}, process ${process.pid}: ${reason}; another one takes its place`,
      );
      stop(own_grace_ms);
    },
  });
  if (waiting !== undefined) assign(waiting);
  setInterval(() => {
    tell({ kind: 'tally', report: tally.take() });
    tell({ kind: 'progress', queues: server?.progress ?? [] });
  }, TALLY_MS);
  watchLimits(files.topic.topic, index);
  consumer_events.worker_run.publish({ pid: process.pid, queues: queues.length });
  tell({ kind: 'ready' });
}

/** Backups that begin with the previous worker's histories and are saved in the parent. */
function crashBackups(crashes: Start['crashes']): (queue_key: string) => CrashBackup {
  const inherited = new Map(Object.entries(crashes));
  return (queue_key) => ({
    take: () => {
      const saved = inherited.get(queue_key) ?? [];
      inherited.delete(queue_key);
      return saved.map(([cursor_id, isolated]) => ({ cursor_id: BigInt(cursor_id), isolated }));
    },
    save: (history) => {
      tell({
        kind: 'crashes',
        queue_key,
        crashes: history.map(({ cursor_id, isolated }) => [Number(cursor_id), isolated]),
      });
    },
  });
}

function assign(assigned: Assign): void {
  if (server === undefined || loadFiles === undefined) waiting = assigned;
  else server.use(loadFiles(assigned.config), assigned.queues);
}

/** Leaves when the worker has grown too much or lived for too long, so that another one takes its place. */
function watchLimits(topic: Topic, index: number): void {
  const limits = new WorkerLimits(topic, index);
  const check = (): void => {
    const memory_bytes = process.memoryUsage.rss();
    const reason = limits.exceeded(memory_bytes, process.uptime());
    if (reason === null) return;
    log('warn', `worker ${index}, process ${process.pid}, ${reason}; another one takes its place`);
    consumer_events.worker_limit.publish({ pid: process.pid, reason });
    stop(own_grace_ms, limits.exceeded(memory_bytes, 0) !== null);
  };
  setInterval(check, LIMIT_CHECK_MS);
}

function stop(grace_ms: number, out_of_memory = false): void {
  if (stopping) return;
  stopping = true;
  const stopped = server === undefined ? Promise.resolve() : server.stop(grace_ms, out_of_memory);
  void stopped.then(() => tell({ kind: 'tally', report: tally.take() }, () => process.exit(0)));
}

/** The parent logs the reason, and starts another worker. */
function fail(error: unknown): void {
  const reason =
    error instanceof PhxError ? error.message : error instanceof Error ? String(error.stack) : String(error);
  tell({ kind: 'failed', reason }, () => process.exit(1));
}

process.on('message', (message) => {
  if (!isToWorker(message)) return;
  if (message.kind === 'stop') stop(message.grace_ms);
  else if (message.kind === 'assign') assign(message);
  else start(message).catch(fail);
});
// Without the parent nobody knows who serves these queues next; what is not acknowledged is delivered again.
process.on('disconnect', () => process.exit(1));
// These go to the whole group of processes; the parent hears them too and tells when to stop.
for (const signal of ['SIGINT', 'SIGHUP'] as const) process.on(signal, () => undefined);
process.on('SIGTERM', () => stop(own_grace_ms));
// Whoever read the output of handlers has gone; that is no reason to stop handling.
process.stdout.on('error', () => undefined);

/**
 * The life of a server process: its command line, start in the foreground or in the background, log, process id file,
 * signals, and an end that leaves nothing behind.
 */

import { spawn } from 'node:child_process';
import { closeSync, mkdirSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Registry } from 'prom-client';
import type { Logger } from '../common/logger.js';
import { assert, errorMessage, PhxError } from '../errors.js';
import type { Condition } from './admin.js';
import { type OpenLog, openLogger } from './logger.js';
import { processMetrics } from './metrics.js';
import { PidFile } from './pid_file.js';
import {
  DUPLICATE_SIGNAL_MS,
  parseServerArguments,
  type ServerArguments,
  type ServerDescription,
} from './server_commands.js';

/** Fewer open files than this and a busy server runs out of sockets. */
const OPEN_FILES_MIN = 4_000;
/** How long a server may take to stop after a signal, in milliseconds. */
const STOP_MS_MAX = 15_000;
/** How long a server that listens may take to become ready before the terminal is told why it waits. */
const READY_GRACE_MS = 1_500;
/** How often a starting server is asked whether it is ready. */
const READY_POLL_MS = 100;
/** How long the last log lines may take before the process ends, in milliseconds. */
const LOG_FLUSH_MS = 1_000;

/** The part of a server's configuration that its life depends on. */
export interface LifecycleConf {
  readonly log: {
    readonly dir: string;
    readonly level: number;
    readonly json: boolean;
    readonly file_bytes_max: number;
    readonly files_max: number;
  };
}

/** What a server gets from the process around it. */
export interface ServerContext {
  readonly logger: Logger;
  readonly registry: Registry;
  /** Those of the program's own switches that were given. */
  readonly switches: ReadonlySet<string>;
  /** The server cannot go on: writes a last line and ends the process with exit code 1. */
  readonly fail: (error: unknown) => void;
}

export interface RunningServer {
  /** The server's work once it is ready, as it follows the program's name: `serves store 1 on 127.0.0.1:5100`. */
  readonly description: string;
  /** The condition behind `/readyz`. A server without this method is ready as soon as it has started. */
  ready?(): Condition;
  /** Stops gracefully. */
  close(): Promise<void>;
}

export interface ServerProgram<Conf extends LifecycleConf> extends ServerDescription {
  /** Reads the file given by -c. Throws PhxError CONFIG. */
  readonly loadConf: (path: string, onWarning: (line: string) => void) => Conf;
  /** Resolves once the server listens; it must not wait for others. */
  readonly start: (conf: Conf, context: ServerContext) => Promise<RunningServer>;
}

/** What a server in the background tells the process that started it. */
type Report = { readonly listening: string } | { readonly failed: string };

/** Runs a server program with its command-line arguments. Sets the exit code; resolves when the server has started. */
export async function runServer<Conf extends LifecycleConf>(
  program: ServerProgram<Conf>,
  argv: readonly string[],
): Promise<void> {
  const args = parseServerArguments(program, argv);
  if (args === null) return;
  if (args.daemon) await startInBackground(program, args);
  else await new ServerLife(program, args).start();
}

class ServerLife<Conf extends LifecycleConf> {
  readonly #program: ServerProgram<Conf>;
  readonly #args: ServerArguments;
  #log: OpenLog | null = null;
  #pid_file: PidFile | null = null;
  #server: RunningServer | null = null;
  /** When the first SIGTERM or SIGINT arrived. */
  #signalled_ms: number | null = null;

  constructor(program: ServerProgram<Conf>, args: ServerArguments) {
    this.#program = program;
    this.#args = args;
  }

  async start(): Promise<void> {
    const { name } = this.#program;
    process.on('uncaughtException', (error) => this.#fail(error));
    process.on('unhandledRejection', (error) => this.#fail(error));
    process.on('SIGTERM', () => this.#stop('SIGTERM'));
    process.on('SIGINT', () => this.#stop('SIGINT'));
    // The terminal that started the server may be closed, and whoever read what it says may be gone.
    process.on('SIGHUP', () => this.#log?.logger.info('SIGHUP is ignored; SIGTERM stops the server'));
    for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined);
    try {
      const warnings: string[] = [];
      const conf = this.#program.loadConf(this.#args.conf, (line) => warnings.push(line));
      const level = this.#args.level ?? conf.log.level;
      const log = await openLogger({ ...conf.log, level, program: name });
      this.#pid_file = PidFile.claim(join(conf.log.dir, `${name}.pid`), name, this.#args.conf);
      // Only now: a refused second start must not write FATAL into the log of the server that runs.
      this.#log = log;
      const { logger } = log;
      if (!this.#pid_file.written) logger.warn(`the disk has no room for ${name}.pid`);
      logger.info(`${name} starts with ${this.#args.conf}, process ${process.pid}, Node ${process.versions.node}`);
      for (const line of [...warnings, ...openFilesWarning()]) logger.warn(line);
      const registry = processMetrics();
      const { switches } = this.#args;
      const context = { logger, registry, switches, fail: (error: unknown) => this.#fail(error) };
      const server = await this.#program.start(conf, context);
      this.#server = server;
      this.#announce(server, log).catch((error: unknown) => this.#fail(error));
    } catch (error) {
      this.#fail(error);
    }
  }

  /** Says that the server serves once that is true. If that takes a while, first says why it waits. */
  async #announce(server: RunningServer, { logger, path }: OpenLog): Promise<void> {
    const say = (text: string): void => {
      const line = `${this.#program.name} ${text}`;
      logger.info(line);
      process.stdout.write(`${line}; log: ${path}\n`);
      report({ listening: `${line}, process ${process.pid}; log: ${path}` });
    };
    let explain_at_ms = performance.now() + READY_GRACE_MS;
    for (let state = server.ready?.(); state?.ok === false; state = server.ready?.()) {
      if (performance.now() >= explain_at_ms) {
        say(`has started but is not ready yet (${state.reason})`);
        explain_at_ms = Number.POSITIVE_INFINITY;
      }
      await delay(READY_POLL_MS);
      if (this.#signalled_ms !== null) return;
    }
    say(server.description);
  }

  #stop(signal: string): void {
    if (this.#signalled_ms !== null) {
      if (performance.now() - this.#signalled_ms < DUPLICATE_SIGNAL_MS) return;
      this.#log?.logger.warn(`second ${signal}: ${this.#program.name} exits without finishing the orderly stop`);
      this.#end(1);
      return;
    }
    this.#signalled_ms = performance.now();
    this.#log?.logger.info(`${signal}: ${this.#program.name} stops`);
    const timer = setTimeout(() => {
      this.#log?.logger.error(`not stopped after ${STOP_MS_MAX} ms; the process ends now`);
      this.#end(1);
    }, STOP_MS_MAX);
    const stopped = this.#server === null ? Promise.resolve() : this.#server.close();
    stopped.then(
      () => {
        clearTimeout(timer);
        this.#log?.logger.info(`${this.#program.name} stopped`);
        this.#end(0);
      },
      (error: unknown) => this.#fail(error),
    );
  }

  #fail(error: unknown): void {
    // An operating error explains itself; of a defect the place matters.
    const text =
      error instanceof PhxError ? error.message : error instanceof Error ? (error.stack ?? '') : String(error);
    this.#log?.logger.fatal(text);
    complain(this.#program.name, text);
    report({ failed: text });
    this.#end(1);
  }

  #end(exit_code: number): void {
    this.#pid_file?.release();
    const exit = (): void => process.exit(exit_code);
    setTimeout(exit, LOG_FLUSH_MS);
    if (this.#log === null) exit();
    else this.#log.close().then(exit, exit);
  }
}

/** Starts the same program without -d in a session of its own, and waits until it listens or fails. */
async function startInBackground<Conf extends LifecycleConf>(
  program: ServerProgram<Conf>,
  { conf, level, switches }: ServerArguments,
): Promise<void> {
  const { name } = program;
  let stderr: number;
  try {
    const { dir } = program.loadConf(conf, () => undefined).log;
    mkdirSync(dir, { recursive: true });
    // What a process says that dies too suddenly for its log.
    stderr = openSync(join(dir, `${name}.stderr`), 'a');
  } catch (error) {
    complain(name, messageOf(error));
    return;
  }
  const [, script] = process.argv;
  assert(script !== undefined, 'a program is started by its path');
  const args = ['-c', conf, ...(level === null ? [] : ['-l', `${level}`]), ...[...switches].map((name) => `--${name}`)];
  const child = spawn(process.execPath, [...process.execArgv, script, ...args], {
    detached: true,
    stdio: ['ignore', 'ignore', stderr, 'ipc'],
  });
  closeSync(stderr);
  await new Promise<void>((resolve) => {
    let said = false;
    const conclude = (failure: string | null): void => {
      if (!said && failure !== null) complain(name, failure);
      said = true;
      if (child.connected) child.disconnect();
      child.unref();
      resolve();
    };
    child.on('message', (message) => {
      const text = reportText(message);
      if (text === null) return;
      if (text.listening) process.stdout.write(`${text.line}\n`);
      conclude(text.listening ? null : text.line);
      said = true;
    });
    child.once('error', (error) => conclude(`cannot be started: ${error.message}`));
    child.once('exit', (code, signal) => conclude(`ended before it listened (${signal ?? `exit code ${code}`})`));
  });
}

function reportText(message: unknown): { listening: boolean; line: string } | null {
  if (typeof message !== 'object' || message === null) return null;
  if ('listening' in message) return { listening: true, line: String(message.listening) };
  if ('failed' in message) return { listening: false, line: String(message.failed) };
  return null;
}

/** Tells the process that waits for this one, if one does. */
function report(message: Report): void {
  if (process.send === undefined || !process.connected) return;
  process.send(message, () => {
    if (process.connected) process.disconnect();
  });
}

function openFilesWarning(): string[] {
  let limits: string;
  try {
    limits = readFileSync('/proc/self/limits', 'utf8');
  } catch {
    return [];
  }
  const soft = Number(/^Max open files\s+(\d+)/m.exec(limits)?.[1] ?? Number.POSITIVE_INFINITY);
  if (soft >= OPEN_FILES_MIN) return [];
  return [`only ${soft} open files are allowed, ${OPEN_FILES_MIN} are needed under load; raise it: ulimit -n 65536`];
}

function messageOf(error: unknown): string {
  return errorMessage(error);
}

/** Says what went wrong and makes the process end with exit code 1. */
function complain(name: string, text: string): void {
  process.stderr.write(`${name}: ${text}\n`);
  process.exitCode = 1;
}

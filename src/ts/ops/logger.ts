/**
 * A server's log: `<program>.INFO` in the log folder, as text or JSON lines, rotated by size. A text line looks like
 * `[2026-11-24 12:00:00.123] INFO: message key=value`.
 */

import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import pino from 'pino';
import pretty from 'pino-pretty';
import { formatLine, withPlainValues } from '../common/diagnostics/logger.js';
import { printableLines } from '../common/text/printable.js';
import { errorMessage, PhxError } from '../errors.js';
import { LogFile } from './log_file.js';

/** The C++ original's labels for pino's levels. */
const LABELS: Readonly<Record<string, string>> = {
  20: 'DEBUG',
  30: 'INFO',
  40: 'WARNING',
  50: 'ERR',
  60: 'FATAL',
};
/** pino's level for each configured `LogLevel`. */
const LEVELS = ['info', 'warn', 'error', 'fatal'] as const;

/** Options of `openLogger`. */
export interface LogOptions {
  readonly dir: string;
  /** The program's name. The current file is `<program>.INFO`, and the previous one is `<program>.INFO.1`. */
  readonly program: string;
  /** The lowest level that is written: 0 info, 1 warning, 2 error, 3 fatal. */
  readonly level: number;
  /** Whether to write JSON lines instead of text. */
  readonly json: boolean;
  readonly file_bytes_max: number;
  readonly files_max: number;
}

/** A logger and its open file. */
export interface OpenLog {
  readonly logger: pino.Logger;
  /** Path of the current file. */
  readonly path: string;
  /** Flushes the pending lines and closes the file. */
  close(): Promise<void>;
}

/** Opens the log, making its folder if it is missing. Throws PhxError CONFIG if it cannot be written. */
export async function openLogger(options: LogOptions): Promise<OpenLog> {
  const { dir, program } = options;
  const name = `${program}.INFO`;
  const path = join(dir, name);
  let file: LogFile;
  try {
    await mkdir(dir, { recursive: true });
    const onDropped = (lines: number): void => logger.warn({ lines }, 'dropped log lines: the disk was full or slow');
    file = await LogFile.open({ ...options, name, onDropped });
  } catch (cause) {
    const message = `the log ${path} cannot be written: ${errorMessage(cause)}; change the log folder or its permissions`;
    throw new PhxError('CONFIG', message, { cause });
  }
  const prettify = pretty.prettyFactory({
    colorize: false,
    translateTime: 'SYS:yyyy-mm-dd HH:MM:ss.l',
    ignore: 'pid,hostname',
    hideObject: true,
    messageFormat: ({ level, time, pid, msg, ...fields }) => formatLine(String(msg), fields),
    customPrettifiers: { level: (level) => LABELS[String(level)] ?? String(level) },
  });
  const readable = { write: (line: string) => file.write(prettify(line)) };
  const escaped = { write: (line: string) => file.write(printableLines(line)) };
  const level = LEVELS[options.level] ?? 'info';
  const logger = pino(
    { level, base: { pid: process.pid }, formatters: { log: withPlainValues } },
    options.json ? escaped : readable,
  );
  return { logger, path, close: () => file.close() };
}

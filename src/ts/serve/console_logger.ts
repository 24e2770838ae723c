/** The log of `phxqueue serve`, which goes to standard output. */
import type { Writable } from 'node:stream';
import {
  formatLine,
  type LogFields,
  type Logger,
  type LogLevel,
  type LogMethod,
  stringifyBigint,
  withPlainValues,
} from '../common/diagnostics/logger.js';
import { printable } from '../common/text/printable.js';

const LEVELS: readonly LogLevel[] = ['debug', 'info', 'warn', 'error'];
/** Once this much output waits for its reader, further lines are dropped until the reader has caught up. */
export const UNREAD_LOG_BYTES_MAX = 8 * 1024 * 1024;

/**
 * Returns a logger that writes the lines of `lowest` and higher levels, as text or as one JSON object per line. It does
 * not wait if the reader of its pipe or terminal has stopped reading.
 */
export function consoleLogger(lowest: LogLevel, format: 'text' | 'json', output: Writable = process.stdout): Logger {
  for (const stream of [output, process.stderr]) stopBlocking(stream);
  let dropped = 0;
  const reportDropped = (): void => {
    const lines = dropped;
    dropped = 0;
    method('error')({ lines }, 'dropped log lines, because the output was not read');
  };
  const method = (level: LogLevel): LogMethod => {
    if (LEVELS.indexOf(level) < LEVELS.indexOf(lowest)) return () => undefined;
    return (first: LogFields | string, second: string = ''): void => {
      if (dropped > 0 || output.writableLength >= UNREAD_LOG_BYTES_MAX) {
        if (dropped === 0) output.once('drain', reportDropped);
        dropped += 1;
        return;
      }
      const [fields, msg] = typeof first === 'string' ? [{}, first] : [withPlainValues(first), second];
      const now = new Date();
      const line =
        format === 'json'
          ? printable(JSON.stringify({ time: now.toISOString(), level, msg, ...fields }, stringifyBigint))
          : `${now.toTimeString().slice(0, 8)} ${level.toUpperCase().padEnd(5)} ${formatLine(msg, fields)}`;
      output.write(`${line}\n`);
    };
  };
  return { debug: method('debug'), info: method('info'), warn: method('warn'), error: method('error') };
}

/** Node.js writes to a terminal synchronously, so Ctrl-S would freeze the process. It has no public switch for that. */
function stopBlocking(stream: Writable & { isTTY?: boolean; _handle?: { setBlocking?(on: boolean): void } }): void {
  if (stream.isTTY) stream._handle?.setBlocking?.(false);
}

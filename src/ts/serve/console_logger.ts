/** The log of `phxqueue serve`, which goes to standard output. */
import {
  formatLine,
  type LogFields,
  type Logger,
  type LogLevel,
  type LogMethod,
  stringifyBigint,
  withPlainValues,
} from '../common/logger.js';
import { printable } from '../common/printable.js';

const LEVELS: readonly LogLevel[] = ['debug', 'info', 'warn', 'error'];

/** Returns a logger that writes the lines of `lowest` and higher levels, as text or as one JSON object per line. */
export function consoleLogger(lowest: LogLevel, format: 'text' | 'json'): Logger {
  const method = (level: LogLevel): LogMethod => {
    if (LEVELS.indexOf(level) < LEVELS.indexOf(lowest)) return () => undefined;
    return (first: LogFields | string, second: string = ''): void => {
      const [fields, msg] = typeof first === 'string' ? [{}, first] : [withPlainValues(first), second];
      const now = new Date();
      const line =
        format === 'json'
          ? printable(JSON.stringify({ time: now.toISOString(), level, msg, ...fields }, stringifyBigint))
          : `${now.toTimeString().slice(0, 8)} ${level.toUpperCase().padEnd(5)} ${formatLine(msg, fields)}`;
      process.stdout.write(`${line}\n`);
    };
  };
  return { debug: method('debug'), info: method('info'), warn: method('warn'), error: method('error') };
}

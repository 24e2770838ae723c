/**
 * The logging interface of all servers and clients. A line is a fixed phrase plus fields, which makes it searchable.
 */
import { printable } from '../text/printable.js';

/** Severity of a log line. */
export type LogLevel = 'debug' | 'info' | 'warn' | 'error';

/** The variable parts of a log line. The excluded names are keys that pino writes itself. */
export type LogFields = Readonly<Record<string, unknown>> & { level?: never; time?: never; pid?: never; msg?: never };

/** Writes one line. The argument order is pino's. */
export interface LogMethod {
  (message: string): void;
  (fields: LogFields, message: string): void;
}

/** The part of a pino logger that the project uses. */
export type Logger = Readonly<Record<LogLevel, LogMethod>>;

/** Formats a line as `message key=value key="two words"`. It omits undefined fields and escapes control characters. */
export function formatLine(message: string, fields: Readonly<Record<string, unknown>>): string {
  let line = message;
  for (const [key, value] of Object.entries(fields)) {
    if (value !== undefined) line += ` ${key}=${formatValue(value)}`;
  }
  return printable(line);
}

/** Makes a logger that passes formatted lines to a callback, such as the `log` option of a client. */
export function lineLogger(write: (level: LogLevel, line: string) => void): Logger {
  const method =
    (level: LogLevel): LogMethod =>
    (first: LogFields | string, message: string = ''): void =>
      write(level, typeof first === 'string' ? printable(first) : formatLine(message, first));
  return { debug: method('debug'), info: method('info'), warn: method('warn'), error: method('error') };
}

/** Discards every line. */
export const SILENT_LOGGER: Logger = lineLogger(() => undefined);

/** Converts bigints and errors to strings. JSON readers would round a bigint, and pino would write an error as `{}`. */
export function withPlainValues(fields: Readonly<Record<string, unknown>>): Record<string, unknown> {
  const plain = (value: unknown): unknown =>
    typeof value === 'bigint' || value instanceof Error ? String(value) : value;
  return Object.fromEntries(Object.entries(fields).map(([key, value]) => [key, plain(value)]));
}

function formatValue(value: unknown): string {
  const text = isStructured(value) ? JSON.stringify(value, stringifyBigint) : String(value);
  return text === '' || /\s/.test(text) ? JSON.stringify(text) : text;
}

function isStructured(value: unknown): boolean {
  if (Array.isArray(value)) return value.some(isStructured);
  return typeof value === 'object' && value !== null && !(value instanceof Error);
}

/** A replacer for `JSON.stringify`, which would throw on a bigint. */
export function stringifyBigint(_key: string, value: unknown): unknown {
  return typeof value === 'bigint' ? String(value) : value;
}

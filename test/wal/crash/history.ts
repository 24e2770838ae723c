/**
 * The oracle of the crash tests. After a crash, a log must hold a prefix of the appends that includes every
 * acknowledged one. Truncated entries may or may not be present, but one that is present must have a body that was
 * really appended.
 */
import { type LogEngine, type LogRecord, RecordKind } from '../../../src/ts/wal/engine.js';

interface Version {
  /** Number of the append. */
  readonly append: number;
  readonly body: Buffer;
}

interface Truncation {
  readonly group: number;
  readonly before: number;
  /** Number of appends issued before the truncation. */
  readonly after: number;
}

/** A snapshot of a `History`. */
export interface HistoryState {
  readonly appends: readonly (readonly LogRecord[])[];
  readonly truncations: readonly Truncation[];
  /** Number of acknowledged appends. */
  readonly durable: number;
}

/** The bodies read from a log, by key. */
export type Found = ReadonlyMap<string, Buffer>;

/** Records the appends, acknowledgements and truncations of a log. */
export class History {
  private appends: (readonly LogRecord[])[];
  private truncations: Truncation[];
  private durable: number;

  constructor({ appends, truncations, durable }: HistoryState = { appends: [], truncations: [], durable: 0 }) {
    this.appends = [...appends];
    this.truncations = [...truncations];
    this.durable = durable;
  }

  /** The number of the next append. */
  get next(): number {
    return this.appends.length;
  }

  state(): HistoryState {
    return { appends: [...this.appends], truncations: [...this.truncations], durable: this.durable };
  }

  append(records: readonly LogRecord[]): void {
    this.appends.push(records);
  }

  /** Records that append `number` was acknowledged as durable. */
  noteDurable(number: number): void {
    if (number !== this.durable) throw new Violation(`append ${number} is reported before append ${this.durable}`);
    this.durable++;
  }

  truncate(group: number, before: number): void {
    this.truncations.push({ group, before, after: this.appends.length });
  }

  /** Records that recovery found the first `count` appends. The others must never reappear. */
  reopened(count: number): void {
    this.appends = this.appends.slice(0, count);
    this.durable = count;
    this.truncations = this.truncations.map((each) => ({ ...each, after: Math.min(each.after, count) }));
  }
}

/** A broken guarantee. */
export class Violation extends Error {}

/** Reads all entries, and every state slot that the history has used. */
export async function readAll(log: LogEngine, state: HistoryState): Promise<Found> {
  const found = new Map<string, Buffer>();
  for (const group of log.groups()) {
    const entries = await log.readRange(group, 0, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
    for (const { instance, body } of entries) found.set(`entry ${group}/${instance}`, Buffer.from(body));
  }
  for (const { kind, group, instance } of state.appends.flat()) {
    if (kind !== RecordKind.state) continue;
    const body = log.state(group, instance);
    if (body !== null) found.set(`state ${group}/${instance}`, Buffer.from(body));
  }
  return found;
}

/** Checks the log's content against the history, and returns the number of appends present. Throws `Violation`. */
export function checkFound(state: HistoryState, found: Found): number {
  const versions = versionsOf(state.appends);
  let present = state.durable;
  for (const [key, body] of found) {
    const version = versions.get(key)?.find((each) => each.body.equals(body));
    if (version === undefined)
      throw new Violation(`${key} was never appended with ${body.length} bytes ${excerpt(body)}`);
    present = Math.max(present, version.append + 1);
  }
  for (const [key, all] of versions) {
    const expected = all.findLast((version) => version.append < present);
    const body = found.get(key);
    if (expected === undefined || body?.equals(expected.body) || isTruncated(state, key, expected)) continue;
    const reason = expected.append < state.durable ? 'is durable' : `must be present because append ${present - 1} is`;
    const instead = body === undefined ? 'missing' : `found as ${excerpt(body)}`;
    throw new Violation(`${key} of append ${expected.append} ${reason}, and it is ${instead}`);
  }
  return present;
}

function excerpt(body: Buffer): string {
  return `"${body.toString('latin1', 0, 12)}"`;
}

function isTruncated({ truncations }: HistoryState, key: string, version: Version): boolean {
  const [, group, instance] = /^entry (\d+)\/(\d+)$/.exec(key) ?? [];
  if (group === undefined) return false;
  return truncations.some((each) => {
    return each.group === Number(group) && Number(instance) < each.before && version.append < each.after;
  });
}

function versionsOf(appends: HistoryState['appends']): Map<string, Version[]> {
  const versions = new Map<string, Version[]>();
  appends.forEach((records, append) => {
    for (const { kind, group, instance, body } of records) {
      const key = `${kind === RecordKind.entry ? 'entry' : 'state'} ${group}/${instance}`;
      const all = versions.get(key) ?? [];
      if (all.length === 0) versions.set(key, all);
      all.push({ append, body: Buffer.concat(body) });
    }
  });
  return versions;
}

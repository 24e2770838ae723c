/** Section `memory`: what a million entries cost in memory. */
import { join } from 'node:path';
import type { Options } from '../common/options.js';
import { atMost, fixed, printHeading, printTable, printTarget, progress, type Target } from '../common/output.js';
import { type EngineName, MEMORY_KEYS, type MemoryKey, type Metrics } from './command.js';
import { MeasuredProcess } from './process.js';

const ENTRY_BYTES = 8;
/** This first share of the entries is not measured, because it includes the log's one-time allocations. */
const FIRST_SHARE = 0.2;

interface MemoryRow {
  readonly engine: EngineName;
  readonly entries: number;
  /** As reported by the engine's `stats()`. */
  readonly index_bytes_per_entry: number;
  /** The growth of the process from a fifth of the entries to all of them, each measured after a garbage collection. */
  readonly rss_mib_per_million: number;
  readonly heap_mib_per_million: number;
  readonly external_mib_per_million: number;
}

interface MemoryReport {
  readonly rows: readonly MemoryRow[];
  readonly targets: readonly Target[];
}

/** Runs the section in `folder`, and prints its results. */
export async function runMemory(options: Options, folder: string): Promise<MemoryReport> {
  const rows: MemoryRow[] = [];
  for (const engine of options.engines) {
    progress(`memory: ${engine}, ${options.number('entries_million')} million entries`);
    rows.push(await measureMemory(options, engine, join(folder, engine)));
  }
  const of = (name: EngineName) =>
    rows
      .filter(({ engine }) => engine === name)
      .map(({ index_bytes_per_entry }) => ({ where: name, value: index_bytes_per_entry }));
  const targets = [
    atMost('native index <= 16 bytes an entry', 16, of('native'), 1),
    atMost('portable index <= 24 bytes an entry', 24, of('portable'), 1),
  ];
  print(rows, targets);
  return { rows, targets };
}

async function measureMemory(options: Options, engine: EngineName, folder: string): Promise<MemoryRow> {
  const entries = Math.round(options.number('entries_million') * 1e6);
  const first = Math.round(entries * FIRST_SHARE);
  const one = new MeasuredProcess(options.text('profile-folder'));
  try {
    await one.ask({ task: 'open', subject: engine, folder, segment_bytes: options.bytes('segment_mib'), sync: false });
    await one.ask({ task: 'fill', records: first, bytes: ENTRY_BYTES });
    const before = await one.ask({ task: 'memory' }, MEMORY_KEYS);
    await one.ask({ task: 'fill', records: entries - first, bytes: ENTRY_BYTES });
    const after = await one.ask({ task: 'memory' }, MEMORY_KEYS);
    await one.ask({ task: 'close' });
    return rowOf(engine, entries, entries - first, before, after);
  } finally {
    await one.end();
  }
}

function rowOf(
  engine: EngineName,
  entries: number,
  added: number,
  before: Metrics<MemoryKey>,
  after: Metrics<MemoryKey>,
): MemoryRow {
  const growth = (key: MemoryKey): number => ((after[key] - before[key]) / 2 ** 20 / added) * 1e6;
  return {
    engine,
    entries,
    index_bytes_per_entry: after.index_bytes / entries,
    rss_mib_per_million: growth('rss_bytes'),
    heap_mib_per_million: growth('heap_bytes'),
    external_mib_per_million: growth('external_bytes'),
  };
}

function print(rows: readonly MemoryRow[], targets: readonly Target[]): void {
  const entries = (rows[0]?.entries ?? 0) / 1e6;
  printHeading(`Memory of ${entries} million entries of ${ENTRY_BYTES} bytes; growth per million in MiB.`);
  printTable(
    ['engine', 'index bytes/entry', 'RSS', 'heap', 'external'],
    rows.map((row) => [
      row.engine,
      fixed(row.index_bytes_per_entry, 1),
      fixed(row.rss_mib_per_million, 1),
      fixed(row.heap_mib_per_million, 1),
      fixed(row.external_mib_per_million, 1),
    ]),
  );
  for (const target of targets) printTarget(target);
}

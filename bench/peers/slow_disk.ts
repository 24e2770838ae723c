/** Runs workloads of the `peers` benchmark with the syncs of a cloud disk. One method slows down all systems. */
import type { Engine, Options } from '../common/options.js';
import type { Row } from '../common/row.js';
import { OWN_CHECKOUT } from '../common/serve.js';
import { withSlowSyncs } from '../common/slow_syncs.js';
import { runSubprocess } from '../common/subprocess.js';
import { findProgram } from './broker.js';

const SYNC_MS = 2;

/** Measures the whole cycle and the latency in a process of their own, whose syncs take `SYNC_MS` longer. */
export async function slowDiskRows(options: Options, engine: Engine): Promise<Row[]> {
  if (process.platform !== 'linux' || findProgram('cc') === undefined) {
    console.error('slow-disk skipped: it needs Linux and a C compiler');
    return [];
  }
  const lengths = (['rounds', 'seconds', 'warm-up'] as const).map((name) => `--${name} ${options.number(name)}`);
  const command = `peers --only cycle,latency --engine ${engine} ${lengths.join(' ')}`;
  const rows = await withSlowSyncs((program) =>
    runSubprocess(OWN_CHECKOUT, command, [program, String(1_000 * SYNC_MS)]),
  );
  return rows.filter(({ system }) => system).map((row) => ({ ...row, case: `${row.case}, syncs of ${SYNC_MS} ms` }));
}

/** Builds slow_syncs.c, which gives a program the syncs of a slower disk. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { withFolder } from './cleanup.js';
import { OWN_CHECKOUT } from './serve.js';

/** Calls `use` with the path of the compiled program. It needs Linux and a C compiler. */
export function withSlowSyncs<T>(use: (program: string) => Promise<T>): Promise<T> {
  return withFolder(async (folder) => {
    const program = join(folder, 'slow_syncs');
    await promisify(execFile)('cc', ['-pthread', '-o', program, join(OWN_CHECKOUT, 'bench/common/slow_syncs.c')]);
    return use(program);
  });
}

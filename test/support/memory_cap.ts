/** Caps the memory of a running Node.js process. This needs `prlimit`, from Linux. */
import { execFileSync, spawnSync } from 'node:child_process';
import test from 'ava';

/** Declares a serial test, which is skipped if the machine cannot cap memory. */
export const cappedTest = spawnSync('prlimit', ['--version']).status === 0 ? test.serial : test.serial.skip;

/** Makes a process fail to allocate more than this many bytes. */
export function capMemory({ pid }: { readonly pid: number | null }, bytes: number): void {
  execFileSync('prlimit', [`--pid=${pid}`, '--core=0', `--data=${bytes + reservedBytes()}`]);
}

/** The limit also counts untouched pages, and Node.js 26 reserves 512 MiB of them for compiled code. */
function reservedBytes(): number {
  const status = execFileSync(process.execPath, ['-p', 'fs.readFileSync("/proc/self/status", "utf8")']).toString();
  const kibOf = (field: string): number => Number(new RegExp(`${field}:\\s+(\\d+)`).exec(status)?.[1]);
  return 1_024 * Math.max(0, kibOf('VmData') - kibOf('VmRSS'));
}

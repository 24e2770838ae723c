/** Reads and runs the commands of the recovery runbooks. */
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { PHXQUEUE, Run, type RunOptions } from '../../support/processes.js';

/** The lines of the shell blocks between a heading and the next one. */
export function commandsUnder(heading: string, page = 'docs/operations/recovery.md'): string[] {
  const sections = readFileSync(page, 'utf8').split(/^#+ /m);
  const section = sections.find((text) => text.startsWith(`${heading}\n`)) ?? '';
  const blocks = [...section.matchAll(/```sh\n(.*?)\n *```/gs)].map(([, block = '']) => block);
  if (blocks.length === 0) throw new Error(`"${heading}" has no commands`);
  return blocks.flatMap((block) => block.split('\n')).map((line) => line.trim());
}

/** Runs a command with `phxqueue` on the path, and rejects if it fails. */
export function shell(command: string, { env, ...options }: RunOptions = {}): Promise<Run> {
  const PATH = `${dirname(PHXQUEUE)}:${process.env['PATH']}`;
  return new Run('sh', ['-c', command], { env: { PATH, ...env }, ...options }).succeeded();
}

/** The names, modification times and checksums of everything in a folder. */
export function fingerprint(folder: string): string[] {
  return ['.', ...readdirSync(folder, { recursive: true, encoding: 'utf8' }).sort()].map((name) => {
    const stats = statSync(join(folder, name));
    const bytes = stats.isFile() ? readFileSync(join(folder, name)) : '';
    return `${name} ${stats.mtimeMs} ${createHash('md5').update(bytes).digest('hex')}`;
  });
}

/** Copies a data folder file by file, as an operator would. Files of a running server may vanish meanwhile. */
export async function copyFolder(from: string, to: string): Promise<string> {
  await new Run('cp', ['-R', from, to]).ended();
  return to;
}

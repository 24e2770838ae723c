import { mock } from 'node:test';
import test from 'ava';
import { Command } from 'commander';
import { FolderDestination } from '../../../src/ts/backup/destination/folder.js';
import { registerList } from '../../../src/ts/cli/phxqueue/commands/backup_series.js';
import { addSeries, MemoryDestination } from '../../backup/series/fixture.js';
import { scratchFolder } from '../../support/folders.js';

test('backup list lists each series once, although later ones continue it', async (t) => {
  const memory = new MemoryDestination();
  const origin = addSeries(memory, 0, [1, 2]);
  for (const began of [10, 20]) addSeries(memory, began, [began + 1], { origin });
  t.teardown(() => mock.restoreAll());
  mock.method(FolderDestination.prototype, 'prefixes', () => memory.prefixes());
  mock.method(FolderDestination.prototype, 'list', (prefix: string) => memory.list(prefix));
  const output = mock.method(process.stdout, 'write', () => true);
  const program = new Command();
  registerList(program);
  await program.parseAsync(['list', scratchFolder(t), '--json'], { from: 'user' });
  t.is(JSON.parse(String(output.mock.calls.at(-1)?.arguments[0])).spans.length, 3);
  t.is(memory.requests.list, 3);
});

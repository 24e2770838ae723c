/** A replica of a new cluster prints the commands that start its missing peers. */
import { copyFileSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { join, resolve } from 'node:path';
import test from 'ava';
import { LocalCluster } from '../../../harness/local_cluster.js';
import { scratchFolder } from '../../support/folders.js';
import { Run } from '../../support/processes.js';

for (const service of ['store', 'lock']) {
  test(`a new ${service} replica prints a command for each peer that does not run`, async (t) => {
    const cwd = scratchFolder(t);
    await LocalCluster.prepare({ folder: cwd, engine: 'portable', stores: 3, locks: 3 });
    copyFileSync('package.json', join(cwd, 'package.json'));
    symlinkSync(resolve('bin'), join(cwd, 'bin'));
    const conf = (index: number): string => `etc/${service}_server.${index}.conf`;
    const advised = async (command: string): Promise<string[] | null> => {
      const run = new Run('sh', ['-c', `exec ${command}`], { cwd });
      t.teardown(async () => {
        run.child.kill('SIGTERM');
        await run.ended();
      });
      await run.prints('is not ready yet');
      return run.stdout.match(/(?<=^ {2}replica \d at \S+ ).*/gm);
    };

    renameSync(join(cwd, conf(2)), join(cwd, 'etc/the third.conf'));
    t.deepEqual(await advised(`npm run ${service} --no-update-notifier -- -c ${conf(0)}`), [
      `npm run ${service} -- -c ${conf(1)}`,
      `npm run ${service} -- -c 'etc/the third.conf'`,
    ]);
    rmSync(join(cwd, 'etc/the third.conf'));
    const program = `bin/${service}_main`;
    t.deepEqual(await advised(`${program} -c ${conf(1)}`), [`${program} -c <its configuration file>`]);
  });
}

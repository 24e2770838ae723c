/**
 * Makes a node of a release write a checkpoint of every Paxos group after SIGUSR2. The node would otherwise wait for
 * megabytes of traffic. The generators load this module through `node --import`.
 */
import { pathToFileURL } from 'node:url';
import { isMainThread } from 'node:worker_threads';

if (isMainThread) {
  const dist = new URL('../dist/src/ts/', pathToFileURL(process.argv[1] ?? ''));
  const { Checkpointer } = await import(new URL('paxos/checkpoint/checkpointer.js', dist).href);
  const { GROUPS } = await import(new URL('serve/store_config.js', dist).href);
  const { run } = Checkpointer.prototype;

  process.once('SIGUSR2', () => {
    Checkpointer.prototype.run = async function (): Promise<number> {
      Checkpointer.prototype.run = run;
      for (let group = 0; group < GROUPS; group += 1) this.force(group);
      const written: number = await this.run();
      console.log(written === GROUPS ? 'checkpoints: all' : `checkpoints: only ${written}`);
      return written;
    };
  });
}

import test from 'ava';
import { type ShutdownOptions, shutDownGracefully } from '../../../src/ts/replica/leadership/shutdown.js';

/** Records the steps of a shutdown. `quiet` gives, for each poll, whether no client called. */
class Shutdown {
  now_ms = 0;
  readonly done: string[] = [];
  readonly #quiet: readonly boolean[];
  #polls = 0;

  constructor(...quiet: boolean[]) {
    this.#quiet = quiet;
  }

  async run(changes: Partial<ShutdownOptions> = {}): Promise<string[]> {
    const note = (step: string): void => {
      this.done.push(step);
    };
    await shutDownGracefully({
      beforeTransfer: async () => note('flush'),
      leader_transfers: {
        transferAll: async () => {
          note('transfer');
          return 1;
        },
      },
      rpc: {
        drain: () => note('drain'),
        quiet: async (quiet_ms) => {
          note('poll');
          this.now_ms += quiet_ms;
          this.#polls += 1;
          return this.#quiet[this.#polls - 1] ?? false;
        },
      },
      has_peers: true,
      now_ms: () => this.now_ms,
      ...changes,
    });
    return this.done;
  }
}

test('flushes, transfers leadership, then redirects clients until they stop calling', async (t) => {
  t.deepEqual(await new Shutdown(true).run(), ['flush', 'transfer', 'drain', 'poll']);
});

test('transfers leadership again while clients keep calling, in case a group came back', async (t) => {
  const done = await new Shutdown(false, true).run();
  t.deepEqual(done.slice(3), ['poll', 'flush', 'transfer', 'poll']);
});

test('redirects clients for at most 2 s', async (t) => {
  const shutdown = new Shutdown();
  await shutdown.run();
  t.is(shutdown.now_ms, 2_000);
});

test('does not wait for clients if there are no peers or the RPC port is not open', async (t) => {
  t.false((await new Shutdown(true).run({ has_peers: false })).includes('poll'));
  t.deepEqual(await new Shutdown(true).run({ rpc: null }), ['flush', 'transfer']);
});

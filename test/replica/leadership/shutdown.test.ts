import test from 'ava';
import { type DepartureParts, depart } from '../../../src/ts/replica/leadership/shutdown.js';

/** A replica that goes; `quiet` says for each look whether no client came. */
class Going {
  now_ms = 0;
  readonly done: string[] = [];
  readonly #quiet: readonly boolean[];
  #looks = 0;

  constructor(...quiet: boolean[]) {
    this.#quiet = quiet;
  }

  async go(changes: Partial<DepartureParts> = {}): Promise<string[]> {
    const note = (what: string): void => {
      this.done.push(what);
    };
    await depart({
      beforeTransfer: async () => note('flush'),
      leader_transfers: {
        transferAll: async () => {
          note('hand over');
          return 1;
        },
      },
      rpc: {
        drain: () => note('drain'),
        quiet: async (quiet_ms) => {
          note('look');
          this.now_ms += quiet_ms;
          this.#looks += 1;
          return this.#quiet[this.#looks - 1] ?? false;
        },
      },
      has_others: true,
      now_ms: () => this.now_ms,
      ...changes,
    });
    return this.done;
  }
}

test('what only a master can do is done, then others lead, and clients are told until they stay away', async (t) => {
  t.deepEqual(await new Going(true).go(), ['flush', 'hand over', 'drain', 'look']);
});

test('what was brought home while clients still came is handed over once more', async (t) => {
  const done = await new Going(false, true).go();
  t.deepEqual(done.slice(3), ['look', 'flush', 'hand over', 'look']);
});

test('clients that go on coming are waited for no longer than 2 s', async (t) => {
  const going = new Going();
  await going.go();
  t.is(going.now_ms, 2_000);
});

test('the only replica of a service, and one that has not opened its port, wait for nobody', async (t) => {
  t.false((await new Going(true).go({ has_others: false })).includes('look'));
  t.deepEqual(await new Going(true).go({ rpc: null }), ['flush', 'hand over']);
});

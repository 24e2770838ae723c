/** The faults of workers and of the clients' connections. */
import { setTimeout as delay } from 'node:timers/promises';
import { CLIENTS } from '../machines/network.js';
import type { Fault } from './fault.js';
import { partition } from './partitions.js';

/** On an idle machine, this outlasts a message's lease and the clients' `failoverMs`. */
const SILENCE_MS = [3_200, 4_500] as const;

/** The faults on the clients' side. */
export const CLIENT_FAULTS: readonly Fault[] = [
  {
    kind: 'paused worker',
    weight: 3,
    async inject({ workers, random }) {
      const worker = random.pick(workers);
      worker.signal('SIGSTOP');
      await delay(random.between(...SILENCE_MS));
      worker.signal('SIGCONT');
    },
  },
  { kind: 'killed worker', weight: 2, inject: ({ workers, random }) => random.pick(workers).restart() },
  {
    kind: 'cut connections',
    weight: 3,
    async inject({ proxies, random }) {
      // The clients then repeat requests that have taken effect.
      await Promise.all(
        proxies.map(async (proxy) => {
          await proxy.set('hold_replies');
          await delay(random.between(200, 800));
          proxy.cut();
          await proxy.set('pass');
        }),
      );
    },
  },
  {
    kind: 'lost replies',
    weight: 3,
    inject: (scene) => partition(scene, [{ from: scene.victim.host, to: CLIENTS }], () => scene.hold(...SILENCE_MS)),
  },
];

/** Pauses, kills, restarts and power cuts. */
import { CLIENTS } from '../machines/network.js';
import type { Node } from '../node.js';
import type { Fault, Scene } from './fault.js';
import { cutsFrom, isolation, partition } from './partitions.js';

/** The longer pauses outlast a master's longest lease, which is 3 s. */
const PAUSE_MS = [1_000, 4_000] as const;

/** Ends the nodes at the same moment. They lose their unsynced writes, and no peer or client sees their connections close. */
async function cutPower({ cluster, hold }: Scene, nodes: readonly Node[]): Promise<void> {
  for (const node of nodes) {
    node.expectExit();
    node.process.signal('SIGSTOP');
  }
  const silence = [...cutsFrom(nodes, cluster.nodes), ...nodes.map(({ host }) => ({ from: host, to: CLIENTS }))];
  await cluster.network.cut(silence);
  await Promise.all(nodes.map((node) => node.disk.cutPower(() => node.end('SIGKILL'))));
  await hold(0, 500);
  await cluster.network.heal(silence);
}

async function restart({ store, hold }: Scene, nodes: readonly Node[], signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
  await Promise.all(nodes.map((node) => node.end(signal)));
  await hold(0, 500);
  await store.start(nodes);
}

async function restartAfterPowerCut(scene: Scene, nodes: readonly Node[]): Promise<void> {
  await cutPower(scene, nodes);
  await scene.store.start(nodes);
}

/** The faults that stop processes. */
export const CRASHES: readonly Fault[] = [
  {
    kind: 'paused node',
    weight: 14,
    async inject({ victim, hold }) {
      victim.impairments.add('paused');
      victim.process.signal('SIGSTOP');
      await hold(...PAUSE_MS);
      victim.process.signal('SIGCONT');
      victim.impairments.delete('paused');
    },
  },
  { kind: 'killed node', weight: 4, inject: (scene) => restart(scene, [scene.victim], 'SIGKILL') },
  { kind: 'stopped node', weight: 2, inject: (scene) => restart(scene, [scene.victim], 'SIGTERM') },
  { kind: 'all nodes killed', weight: 1, inject: (scene) => restart(scene, scene.store.members, 'SIGKILL') },
  {
    kind: 'power cut of a node',
    weight: 5,
    is_short: true,
    inject: (scene) => restartAfterPowerCut(scene, [scene.victim]),
  },
  {
    kind: 'power cut of all nodes',
    weight: 2,
    inject: (scene) => restartAfterPowerCut(scene, scene.store.members),
  },
  {
    // Only the disk of the node that returns first has the newest writes.
    kind: 'power cut of the majority',
    weight: 2,
    async inject(scene) {
      const { store, victim, hold } = scene;
      const majority = store.members.filter((node) => node !== victim);
      await partition(scene, isolation(scene), () => hold(500, 1_500).then(() => cutPower(scene, majority)));
      await store.start(majority.slice(0, 1));
      await hold(0, 0);
      await store.start(majority.slice(1));
    },
  },
];

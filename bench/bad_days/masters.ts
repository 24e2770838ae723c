/** Follows the masters of the Paxos groups through the nodes' logs. */
import type { ServeProcess } from '../../harness/serve_cluster.js';

const BECAME_MASTER = /groups? ([\d, -]+): this replica is master/;

/** Counts, for all Paxos groups together, how often a node has become master. */
export interface MasterCounts {
  /** It took over from another node. */
  changes: number;
  /** It regained its own lease, which a stall had let expire. */
  lapses: number;
}

/** Returns a function that counts the events since this call. Both empty the nodes' output. */
export function watchMasters(nodes: readonly Pick<ServeProcess, 'output'>[]): () => MasterCounts {
  const masters = new Map<number, object>();
  const read = (): MasterCounts => {
    const counts = { changes: 0, lapses: 0 };
    const entries = nodes.flatMap((node) => node.output.splice(0).map((line) => ({ node, line })));
    // A line begins with its time.
    for (const { node, line } of entries.sort((one, other) => (one.line < other.line ? -1 : 1))) {
      for (const range of BECAME_MASTER.exec(line)?.[1]?.split(',') ?? []) {
        const [first = 0, last = first] = range.split('-').map(Number);
        for (let group = first; group <= last; group += 1) {
          counts[masters.get(group) === node ? 'lapses' : 'changes'] += 1;
          masters.set(group, node);
        }
      }
    }
    return counts;
  };
  read();
  return read;
}

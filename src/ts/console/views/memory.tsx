/** Shows how much memory the queues take on a node, and which of them refuse sends for it. */
import type { JSX } from 'preact';
import { queuePath } from '../api.js';
import type { ClusterJson, NodeJson } from '../api_types.js';
import { Badge, Notice } from '../components/feedback.js';
import { formatBytes, NONE } from '../format.js';
import { SLOW_POLL_MS, useGet } from '../resource.js';
import { linkTo } from '../router.js';

/** The queues that have used up their quota of the memory on some node. */
export function fullQueues(cluster: ClusterJson | undefined): string[] {
  return cluster?.nodes.flatMap(({ memory }) => memory?.full_queues ?? []) ?? [];
}

/** The memory of a node, and the queue that takes the most. */
export function Memory({ memory }: Pick<NodeJson, 'memory'>): JSX.Element {
  if (!memory) return <span>{NONE}</span>;
  const { state_bytes, state_bytes_max, budget_bytes, largest_queue, full_queues } = memory;
  const cause = full_queues[0] ?? largest_queue;
  return (
    <div class="meter" title={`The state of the queues. The node may use ${formatBytes(budget_bytes)} in all.`}>
      <progress aria-label="Used memory" max={state_bytes_max} value={state_bytes} />
      {formatBytes(state_bytes)} of {formatBytes(state_bytes_max)}
      {cause !== null && (
        <small class="clipped">
          {full_queues.length > 0 ? <Badge tone="bad">Full</Badge> : 'Largest:'}{' '}
          <a href={linkTo(queuePath(cause))}>{cause}</a>
        </small>
      )}
    </div>
  );
}

/** Warns if a queue refuses sends for lack of memory. It needs the right to monitor the cluster. */
export function MemoryNotice({ queue }: { queue: string }): JSX.Element | null {
  const { data } = useGet<ClusterJson>('cluster', { poll_ms: SLOW_POLL_MS });
  if (!fullQueues(data).includes(queue)) return null;
  return (
    <Notice tone="bad">
      <span>This queue has used up its share of the memory, and refuses sends. Work off or purge its backlog.</span>
      <a href={linkTo('cluster')}>Show the nodes</a>
    </Notice>
  );
}

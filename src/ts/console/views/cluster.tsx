/** The stores and nodes of the cluster, the masters of its Paxos groups, and the result of reconciliation. */

import type { JSX } from 'preact';
import { CLOCK_AGREEMENT_MS } from '../../common/time/clock_limits.js';
import type { ClusterJson, NodeJson, ReconciliationJson, StoreJson } from '../api_types.js';
import { Badge, Empty, Loaded } from '../components/feedback.js';
import { Card, Facts, PageTitle } from '../components/layout.js';
import { type Column, Count, Table } from '../components/table.js';
import { Health, Verdict } from '../components/verdict.js';
import { formatAge, formatBytes, formatTime, NONE, nodeName, plural, sentence } from '../format.js';
import { useGet } from '../resource.js';
import { isStatusOnly } from '../session.js';
import { Memory } from './memory.js';
import { Moves } from './moves.js';
import { Stores } from './stores.js';
import { ClusterWarnings } from './warnings.js';

/** Each request asks every node for its report, which changes slowly. */
const RECONCILIATION_POLL_MS = 15_000;

const NODE_STATES = {
  ready: ['good', 'Ready'],
  not_ready: ['warning', 'Not ready'],
  unreachable: ['bad', 'Unreachable'],
} as const;
const ROLES = { voter: 'Voter', learner: 'Learner', none: 'Not a member', unknown: NONE } as const;
const VERDICTS = {
  clean: ['good', 'Clean', 'No node has found a lost or altered message.'],
  not_clean: ['bad', 'Not clean', 'A node has found a difference.'],
  unknown: ['warning', 'Unknown', 'Some nodes have not reported.'],
} as const;

const keyOf = ({ store_id, address }: Pick<NodeJson, 'store_id' | 'address'>): string => `${store_id} ${address}`;

/** The Cluster view. */
export function ClusterView(): JSX.Element {
  const cluster = useGet<ClusterJson>('cluster');
  return (
    <>
      <PageTitle title="Cluster" detail={<Health cluster={cluster} />} />
      <Loaded resource={cluster}>
        {(status) => (
          <>
            <ClusterWarnings cluster={status} />
            {(status.stores.length > 1 || status.nodes.some(({ site }) => site)) && <Stores />}
            {status.stores.length > 1 && !isStatusOnly() && <Moves />}
            <Nodes cluster={status} />
            {status.stores.map((store) => (
              <Masters key={store.store_id} store={store} nodes={status.nodes} is_only={status.stores.length === 1} />
            ))}
            {status.backup !== undefined && <Backup backup={status.backup} />}
            {!isStatusOnly() && <Reconciliation />}
          </>
        )}
      </Loaded>
    </>
  );
}

/** The table of all nodes. */
export function Nodes({ cluster: { nodes, stores } }: { cluster: ClusterJson }): JSX.Element {
  return (
    <Card title="Nodes">
      <Table label="Nodes" columns={nodeColumns(stores.length > 1)} rows={nodes} keyOf={keyOf} />
      <Notes notes={nodes.flatMap(({ address, reason }) => (reason === null ? [] : [[address, reason]]))} />
    </Card>
  );
}

function nodeColumns(has_several_stores: boolean): (Column<NodeJson> | false)[] {
  return [
    {
      label: 'Node',
      kind: 'title',
      cell: ({ address, store_id, site }) => (
        <>
          <strong>{nodeName(address)}</strong>
          <small>
            {[has_several_stores && `Store ${store_id}`, site && `Site ${site}`].filter(Boolean).join(' · ')}
          </small>
        </>
      ),
    },
    { label: 'State', cell: ({ state }) => <Badge tone={NODE_STATES[state][0]}>{NODE_STATES[state][1]}</Badge> },
    { label: 'Role', cell: ({ role }) => ROLES[role] },
    { label: 'Version', cell: ({ version }) => version ?? NONE },
    { label: 'Master of', kind: 'number', cell: ({ leads }) => plural(leads, 'Paxos group') },
    { label: 'Lag (entries)', kind: 'number', cell: ({ lag }) => <Count value={lag} /> },
    { label: 'Clock', cell: ({ clock }) => <Clock clock={clock} /> },
    { label: 'Disk', cell: ({ disk }) => <Disk disk={disk} /> },
    { label: 'Memory', cell: ({ memory }) => <Memory memory={memory} /> },
  ];
}

/** Texts that are too long for a table's cell, each with the address of its node. */
function Notes({ notes }: { notes: readonly (readonly [string, string])[] }): JSX.Element | null {
  if (notes.length === 0) return null;
  return <Facts facts={notes.map(([address, text]) => [nodeName(address), sentence(text)])} />;
}

function Clock({ clock }: Pick<NodeJson, 'clock'>): JSX.Element {
  if (clock === null) return <span>{NONE}</span>;
  const { source, offset_ms } = clock;
  if (Math.abs(offset_ms) <= CLOCK_AGREEMENT_MS) return <span>{source === 'none' ? 'No majority' : 'Agrees'}</span>;
  return <Badge tone="bad">{`${formatAge(Math.abs(offset_ms))} ${offset_ms > 0 ? 'ahead' : 'behind'}`}</Badge>;
}

function Disk({ disk }: Pick<NodeJson, 'disk'>): JSX.Element {
  if (disk === null) return <span>{NONE}</span>;
  const { full, total_bytes, free_bytes, log_bytes } = disk;
  return (
    <div class="meter">
      {full && <Badge tone="bad">Full</Badge>}
      {!full && total_bytes !== null && free_bytes !== null && (
        <>
          <progress aria-label="Used space" max={total_bytes} value={total_bytes - free_bytes} />
          {formatBytes(free_bytes)} free
        </>
      )}
      <small>Log: {formatBytes(log_bytes)}</small>
    </div>
  );
}

function Masters(props: { store: StoreJson; nodes: readonly NodeJson[]; is_only: boolean }): JSX.Element {
  const { store_id, masters, feature_level, feature_level_max } = props.store;
  const nameOf = (master: number): string => {
    const node = props.nodes.find((each) => each.store_id === store_id && each.replica === master);
    return node === undefined ? `Node ${master}` : nodeName(node.address);
  };
  const facts = [...new Set(masters)]
    .sort((a, b) => (a ?? -1) - (b ?? -1))
    .map((master) => {
      const groups = masters.flatMap((each, group) => (each === master ? [group] : []));
      return [
        master === null ? 'No master' : nameOf(master),
        `Paxos group${groups.length === 1 ? '' : 's'} ${groups.join(', ')}`,
      ] as const;
    });
  const level = feature_level !== null && (
    <span class="faint">
      Feature level {feature_level}
      {(feature_level_max ?? 0) > feature_level && `, can be raised to ${feature_level_max}`}
    </span>
  );
  return (
    <Card title={props.is_only ? 'Masters' : `Masters of store ${store_id}`} actions={level}>
      {masters.length === 0 ? <Empty title="No node has reported its Paxos groups" /> : <Facts facts={facts} />}
    </Card>
  );
}

function Backup({ backup }: Pick<ClusterJson, 'backup'>): JSX.Element {
  const last_mark =
    backup === null
      ? 'None reported since the nodes started'
      : `${formatAge(backup.last_mark_age_ms)} ago, at ${formatTime(backup.last_mark_at)}`;
  return (
    <Card title="Continuous backup">
      <Facts facts={[['Last stored mark', last_mark]]} />
    </Card>
  );
}

function Reconciliation(): JSX.Element {
  const resource = useGet<ReconciliationJson>('cluster/reconcile', { poll_ms: RECONCILIATION_POLL_MS });
  const columns: Column<ReconciliationJson['nodes'][number]>[] = [
    { label: 'Node', kind: 'title', cell: ({ address }) => <strong>{nodeName(address)}</strong> },
    { label: 'Verdict', cell: ({ verdict }) => <Badge tone={VERDICTS[verdict][0]}>{VERDICTS[verdict][1]}</Badge> },
    { label: 'Rounds of checks', kind: 'number', cell: ({ rounds }) => <Count value={rounds} /> },
    { label: 'Differences', kind: 'number', cell: ({ mismatches }) => <Count value={mismatches} /> },
  ];
  const [tone, title, reason] = VERDICTS[resource.data?.verdict ?? 'unknown'];
  const verdict = resource.data !== undefined && (
    <Verdict tone={tone} title={title}>
      {reason}
    </Verdict>
  );
  return (
    <Card title="Reconciliation" actions={verdict}>
      <Loaded resource={resource}>
        {({ nodes }) => (
          <>
            <Table label="Reconciliation" columns={columns} rows={nodes} keyOf={keyOf} />
            <Notes notes={nodes.flatMap(({ address, findings }) => findings.map((text) => [address, text]))} />
          </>
        )}
      </Loaded>
    </Card>
  );
}

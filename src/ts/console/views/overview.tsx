/** The first view: the health of the cluster, the traffic, and the list of queues. */
import type { JSX } from 'preact';
import { useRef } from 'preact/hooks';
import { createQueue, queuePath, withQuery } from '../api.js';
import type { ClusterJson, StatsJson } from '../api_types.js';
import { Charts } from '../components/charts.js';
import { CountTiles } from '../components/counts.js';
import { DialogButton, FormDialog } from '../components/dialog.js';
import { CopyButton, Loaded } from '../components/feedback.js';
import { Field, type FieldReader, nameIn } from '../components/fields.js';
import { Card, PageTitle } from '../components/layout.js';
import { Health } from '../components/verdict.js';
import { FieldError } from '../field_error.js';
import { useGet } from '../resource.js';
import { go, linkTo } from '../router.js';
import { grants, isStatusOnly, may, maySomewhere, storedSecret } from '../session.js';
import { Nodes } from './cluster.js';
import { PlainQueueList, QueueList, statsQuery } from './queue_list.js';
import { ClusterWarnings, QueueWarnings } from './warnings.js';

/** The overview. It leaves out what the key may not monitor. */
export function Overview(): JSX.Element {
  const cluster = useGet<ClusterJson>(may('monitor') ? 'cluster' : null);
  // The statistics omit the queues that the key may use but not monitor.
  const monitors_all = grants().every(({ queues }) => may('monitor', queues));
  const path = withQuery('stats', monitors_all ? statsQuery() : { limit: 0 });
  const has_stats = maySomewhere('monitor') && !isStatusOnly();
  const stats = useGet<StatsJson>(has_stats ? path : null, { keeps_data: true });
  // An old status says nothing about the present once the gateway has stopped answering.
  const status = cluster.error === undefined ? cluster.data : undefined;
  // The first command creates a queue, and the other commands must stay on the page.
  const was_empty = useRef(false);
  was_empty.current ||= stats.data !== undefined && isEmpty(stats.data);
  return (
    <>
      <PageTitle title="Overview" detail={may('monitor') && <Health cluster={cluster} />}>
        {maySomewhere('admin') && (
          <DialogButton dialog={<NewQueue has_stores={(cluster.data?.stores.length ?? 1) > 1} />}>
            New queue
          </DialogButton>
        )}
      </PageTitle>
      {status !== undefined && <ClusterWarnings cluster={status} />}
      {status !== undefined && needsNodes(status) && <Nodes cluster={status} />}
      {has_stats && (
        <Loaded resource={stats}>
          {(data) => (
            <>
              {was_empty.current && may('admin') && <FirstMessage />}
              {!(isEmpty(data) && may('admin')) && (
                <>
                  <QueueWarnings stats={data} can_filter={monitors_all} />
                  <CountTiles counts={data.totals} />
                  <Charts history={data.history} />
                  {monitors_all && <QueueList stats={data} cluster={cluster.data} />}
                </>
              )}
            </>
          )}
        </Loaded>
      )}
      {!monitors_all && <PlainQueueList />}
    </>
  );
}

function needsNodes({ health, nodes }: ClusterJson): boolean {
  return health.status === 'unavailable' || nodes.some(({ state, role }) => state !== 'ready' && role !== 'none');
}

function isEmpty({ complete, totals }: StatsJson): boolean {
  return complete && totals.queues === 0;
}

function FirstMessage(): JSX.Element {
  const url = new URL('v1/queues/hello', location.href).href;
  const curl = storedSecret() === null ? 'curl' : 'curl -H "Authorization: Bearer $PHXQUEUE_API_KEY"';
  const steps = [
    ['Create a queue', `${curl} -X PUT ${url}`],
    ['Send a message', `${curl} ${url}/send -d 'Hello, world'`],
    ['Receive it', `${curl} -X POST ${url}/receive`],
  ] as const;
  return (
    <Card title="Send your first message">
      <p class="card-text">Run these commands in a terminal. The queue and its message will appear below.</p>
      <ol class="steps">
        {steps.map(([title, command]) => (
          <li key={title}>
            <strong>{title}</strong>
            <div class="command">
              <code>{command}</code>
              <CopyButton text={command} what="command" />
            </div>
          </li>
        ))}
      </ol>
    </Card>
  );
}

function NewQueue({ has_stores }: { has_stores: boolean }): JSX.Element {
  const submit = async (field: FieldReader): Promise<string> => {
    const name = nameIn(field);
    const stores = field('stores').match(/\d+/g)?.map(Number);
    if (!(await createQueue(name, { partitions: Number(field('partitions')), stores })))
      throw new FieldError('name', `There already is a queue ${name}.`);
    go(linkTo(queuePath(name)));
    return `The queue ${name} is ready.`;
  };
  return (
    <FormDialog title="New queue" verb="Create" submit={submit}>
      <Field
        label="Name"
        name="name"
        api_fields="queue"
        required
        hint="Up to 80 letters, digits, dots, underscores and hyphens."
      />
      <Field
        label="Partitions"
        name="partitions"
        type="number"
        defaultValue="1"
        min={1}
        required
        hint="This number cannot change later."
      />
      {has_stores && (
        <Field
          label="Stores"
          name="stores"
          placeholder="All, by weight"
          pattern="[0-9, ]*"
          hint="The ids of the stores that share the partitions, such as 2, 3."
        />
      )}
    </FormDialog>
  );
}

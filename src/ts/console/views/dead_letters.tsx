/** Lists the dead letters of a queue, and redrives or drops them. */
import type { JSX } from 'preact';
import { useLayoutEffect, useState } from 'preact/hooks';
import { queuePath, request, withQuery } from '../api.js';
import type { ListedMessage, Queue } from '../api_types.js';
import { sumCounts } from '../components/counts.js';
import { DialogButton, FormDialog } from '../components/dialog.js';
import { act, Empty, Loaded } from '../components/feedback.js';
import { Card } from '../components/layout.js';
import { MessageSummary, Time } from '../components/message_cells.js';
import { type Column, Count, Pager, Table, usePageLinks } from '../components/table.js';
import { formatNumber, plural } from '../format.js';
import { searchMessages } from '../message_search.js';
import { reloadAll, useResource } from '../resource.js';
import { go, linkTo, linkWith, place } from '../router.js';
import { may } from '../session.js';

/** A message can be dead in several groups, so a dead letter is named by both. */
type Letter = Pick<ListedMessage, 'id' | 'group'>;
/** The body of a request to redrive or drop. Without `group`, it applies to all groups. */
type Selection = { readonly group: string | undefined } & ({ readonly ids: string[] } | { readonly all: true });

const keyOf = ({ group, id }: Letter): string => `${group} ${id}`;

/** The Dead letters tab. */
export function DeadLetters({ queue: { name: queue, groups, dead_letter_queue } }: { queue: Queue }): JSX.Element {
  const { group, from } = place.value.query;
  const lease_groups = groups.filter(({ consumes_by }) => consumes_by === 'lease');
  const { dead = 0 } = sumCounts(lease_groups.filter(({ name }) => group === undefined || name === group));
  const path = withQuery(queuePath(queue, 'dead-letters'), { group });
  // The list does not poll, so that no row moves under the pointer. It loads again when the first dead letter appears.
  const page = useResource(`${path} ${from} ${dead > 0}`, () => searchMessages([path], from), { poll_ms: null });
  const links = usePageLinks(page.data?.next);
  const [ticked, setTicked] = useState<readonly string[]>([]);
  const rows = page.data?.messages ?? [];
  const selected = rows.filter((row) => ticked.includes(keyOf(row)));
  const tick = (letters: readonly Letter[]) => (event: JSX.TargetedEvent<HTMLInputElement>) => {
    const keys = letters.map(keyOf);
    const others = selected.map(keyOf).filter((key) => !keys.includes(key));
    setTicked(event.currentTarget.checked ? [...others, ...keys] : others);
  };
  // A message that fails again returns under the same key, and must not join the selection unnoticed.
  const untick = (letters: readonly Letter[]): void =>
    setTicked((keys) => keys.filter((key) => !letters.some((letter) => keyOf(letter) === key)));
  useLayoutEffect(() => setTicked((keys) => rows.map(keyOf).filter((key) => keys.includes(key))), [page.data]);
  const is_admin = may('admin', queue);
  const columns: (Column<ListedMessage> | false)[] = [
    is_admin && {
      label: 'Select',
      kind: 'select',
      heading: (
        <input
          type="checkbox"
          aria-label="Select all on this page"
          checked={selected.length === rows.length}
          indeterminate={selected.length > 0 && selected.length < rows.length}
          onChange={tick(rows)}
        />
      ),
      cell: (row) => (
        <input
          type="checkbox"
          aria-label={`Select ${row.key ?? row.id}`}
          checked={selected.includes(row)}
          onChange={tick([row])}
        />
      ),
    },
    { label: 'Message', kind: 'title', cell: (row) => <MessageSummary queue={queue} message={row} /> },
    { label: 'Last error', kind: 'wide', cell: ({ reason }) => <div class="reason brief">{reason}</div> },
    lease_groups.length > 1 && { label: 'Group', cell: (row) => row.group },
    { label: 'Attempts', kind: 'number', cell: ({ attempts }) => <Count value={attempts} /> },
    { label: 'Sent', cell: ({ sent_at }) => <Time instant={sent_at} /> },
    is_admin && {
      label: 'Actions',
      kind: 'actions',
      cell: (row) => <DeadLetterActions queue={queue} letters={[row]} onDone={untick} />,
    },
  ];
  const actions = (
    <>
      {lease_groups.length > 1 && (
        <select
          aria-label="Group"
          value={group ?? ''}
          onChange={(event) => go(linkWith({ group: event.currentTarget.value, from: undefined }))}
        >
          <option value="">All groups</option>
          {lease_groups.map(({ name }) => (
            <option key={name} value={name}>
              Group {name}
            </option>
          ))}
        </select>
      )}
      <button type="button" onClick={reloadAll}>
        Refresh
      </button>
      {selected.length > 0 && <DeadLetterActions queue={queue} letters={selected} onDone={untick} is_selection />}
      {selected.length === 0 && is_admin && rows.length > 0 && <AllActions queue={queue} group={group} />}
    </>
  );
  return (
    <Card title="Dead letters" actions={actions}>
      <Loaded resource={page}>
        {() => (
          <>
            {rows.length > 0 ? (
              <Table label="Dead letters" columns={columns} rows={rows} keyOf={keyOf} />
            ) : (
              <Empty
                title={(links.previous ?? links.next) === null ? 'No dead letters' : 'No dead letters on this page'}
              >
                A message becomes a dead letter when its last attempt fails.{' '}
                {dead_letter_queue !== null && (
                  <>
                    This queue moves them to{' '}
                    <a href={linkTo(queuePath(dead_letter_queue, 'messages'))}>{dead_letter_queue}</a>.
                  </>
                )}
              </Empty>
            )}
            {(rows.length > 0 || (links.previous ?? links.next) !== null) && (
              <Pager
                summary={`${formatNumber(rows.length)} of ${plural(Math.max(dead, rows.length), 'dead letter')}`}
                {...links}
              />
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

/** The buttons that redrive or drop one dead letter, or a selection of them. */
export function DeadLetterActions(props: {
  queue: string;
  letters: readonly Letter[];
  is_selection?: boolean;
  /** Is told of the letters once they have been redriven or dropped. */
  onDone?: (letters: readonly Letter[]) => void;
}): JSX.Element {
  const { queue, letters, is_selection = false, onDone } = props;
  const selections = [...new Set(letters.map(({ group }) => group))].map((group) => ({
    group,
    ids: letters.filter((letter) => letter.group === group).map(({ id }) => id),
  }));
  const suffix = is_selection ? ` ${letters.length} selected` : '';
  const run = async (action: 'redrive' | 'drop'): Promise<string> => {
    const result = await apply(queue, action, selections);
    onDone?.(letters);
    return result;
  };
  const drop = <Drop queue={queue} what={plural(letters.length, 'dead letter')} submit={() => run('drop')} />;
  return (
    <div class="actions">
      <button type="button" class={is_selection ? 'primary' : 'small'} onClick={act(() => run('redrive'))}>
        Redrive{suffix}
      </button>
      <DialogButton class={is_selection ? undefined : 'small'} dialog={drop}>
        Drop{suffix}
      </DialogButton>
    </div>
  );
}

function AllActions({ queue, group }: { queue: string; group: string | undefined }): JSX.Element {
  const selections: Selection[] = [{ group, all: true }];
  const what = `all dead letters of ${group === undefined ? queue : `the group ${group}`}`;
  const redrive = (
    <FormDialog title={`Redrive ${what}`} verb="Redrive" submit={() => apply(queue, 'redrive', selections)}>
      <p>Each message returns to the end of its group's backlog, with its attempts reset. This includes other pages.</p>
    </FormDialog>
  );
  return (
    <>
      <DialogButton dialog={redrive}>Redrive all</DialogButton>
      <DialogButton dialog={<Drop queue={queue} what={what} submit={() => apply(queue, 'drop', selections)} />}>
        Drop all
      </DialogButton>
    </>
  );
}

function Drop({ queue, what, submit }: { queue: string; what: string; submit: () => Promise<string> }): JSX.Element {
  return (
    <FormDialog title={`Drop ${what}`} verb="Drop" confirm_name={queue} submit={submit}>
      <p>A dropped dead letter is deleted, and cannot be redriven.</p>
    </FormDialog>
  );
}

async function apply(queue: string, action: 'redrive' | 'drop', selections: readonly Selection[]): Promise<string> {
  let total = 0;
  for (const selection of selections) {
    total += (await request<{ count: number }>('POST', queuePath(queue, 'dead-letters', action), selection)).count;
  }
  return `${action === 'drop' ? 'Dropped' : 'Redrove'} ${plural(total, 'dead letter')}.`;
}

/** Lists the dead letters of a queue, and redrives or drops them. */
import type { JSX } from 'preact';
import { useLayoutEffect, useState } from 'preact/hooks';
import { queuePath, withQuery } from '../api.js';
import type { ListedMessage, Queue } from '../api_types.js';
import { sumCounts } from '../components/counts.js';
import { Badge, Empty, Loaded } from '../components/feedback.js';
import { FilterInput, useFilteredList } from '../components/filter_input.js';
import { HiddenContentNotice } from '../components/hidden_content.js';
import { Card } from '../components/layout.js';
import { MessageSummary, Time, tenantColumn } from '../components/message_cells.js';
import { kindColumn } from '../components/message_kind.js';
import { type Column, Count, Pager, Table, usePageLinks } from '../components/table.js';
import { formatNumber, plural } from '../format.js';
import { searchMessages } from '../message_search.js';
import { reloadAll } from '../resource.js';
import { listableGroups, mayRedrive } from '../rights.js';
import { go, linkTo, linkWith, place } from '../router.js';
import { isFiltered, LetterActions } from './bulk_actions.js';
import { DeadLetterActions, type Letter } from './dead_letter_actions.js';
import { DeadLetterErrors } from './dead_letter_errors.js';

const FILTERS = { reason: 'Error contains', kind: 'Kind', tenant: 'Tenant', key: 'Key' } as const;

const keyOf = ({ group, id }: Letter): string => `${group} ${id}`;

/** The Dead letters tab. */
export function DeadLetters({ queue: entry }: { queue: Queue }): JSX.Element {
  const { name: queue, dead_letter_queue } = entry;
  const { query } = place.value;
  const { from } = query;
  const group = query['group'] || undefined;
  // The list and the actions get the same filters.
  const filter = Object.fromEntries(Object.keys(FILTERS).map((name) => [name, query[name] || undefined]));
  const is_filtered = isFiltered(filter);
  const lease_groups = listableGroups(entry);
  const { dead = 0 } = sumCounts(lease_groups.filter(({ name }) => group === undefined || name === group));
  const path = withQuery(queuePath(queue, 'dead-letters'), { group, ...filter });
  // The list does not poll, so that no row moves under the pointer. It loads again when the first dead letter appears.
  const page = useFilteredList(`${path} ${from} ${dead > 0}`, () => searchMessages([path], from));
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
  const can_redrive = mayRedrive(entry);
  const columns: (Column<ListedMessage> | false)[] = [
    can_redrive && {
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
    { label: 'Message', kind: 'title', cell: (row) => <LetterSummary queue={queue} letter={row} /> },
    kindColumn(rows),
    tenantColumn(rows),
    lease_groups.length > 1 && { label: 'Group', cell: (row) => <span class="clipped">{row.group}</span> },
    { label: 'Attempts', kind: 'number', cell: ({ attempts }) => <Count value={attempts} /> },
    { label: 'Sent', cell: ({ sent_at }) => <Time instant={sent_at} /> },
    can_redrive && {
      label: 'Actions',
      kind: 'actions',
      cell: (row) => <DeadLetterActions queue={queue} letters={[row]} onDone={untick} />,
    },
  ];
  const place_name =
    (links.previous ?? links.next) !== null ? ' on this page' : dead_letter_queue === null ? '' : ' in this queue';
  // Matches may also lie beyond an empty page, or in the dead-letter queue.
  const may_have_own = rows.length > 0 || (links.previous ?? links.next) !== null;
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
      {selected.length > 0 && <DeadLetterActions queue={queue} letters={selected} onDone={untick} kind="selection" />}
      {selected.length === 0 && (may_have_own || dead_letter_queue !== null) && (
        <LetterActions queue={entry} group={group} filter={filter} can_drop={may_have_own} />
      )}
    </>
  );
  return (
    <>
      <DeadLetterErrors queue={entry} filter={{ ...filter, group }} has_dead={dead > 0} />
      <Card title="Dead letters" actions={actions}>
        <div class="actions filter-row">
          {Object.entries(FILTERS).map(([name, label]) => (
            <FilterInput key={name} name={name} label={label} />
          ))}
          {is_filtered && <a href={linkTo(queuePath(queue, 'dead-letters'), { group })}>Clear the filters</a>}
        </div>
        <HiddenContentNotice rows={rows} />
        <Loaded resource={page}>
          {({ is_cut_short }) => (
            <>
              {rows.length > 0 ? (
                <Table label="Dead letters" columns={columns} rows={rows} keyOf={keyOf} />
              ) : is_cut_short ? (
                <Empty title="No match so far">The search has covered a part of the dead letters.</Empty>
              ) : (
                <Empty title={`No ${is_filtered ? 'matching ' : ''}dead letters${place_name}`}>
                  {filter['key'] && !filter['tenant'] && 'If the messages have a tenant, enter it too. '}A message
                  becomes a dead letter when its last attempt fails.{' '}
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
                  summary={
                    is_filtered
                      ? `${plural(rows.length, 'matching dead letter')} on this page`
                      : `${formatNumber(rows.length)} of ${plural(Math.max(dead, rows.length), 'dead letter')}`
                  }
                  next_label={is_cut_short ? 'Continue the search' : 'Next'}
                  {...links}
                />
              )}
            </>
          )}
        </Loaded>
      </Card>
    </>
  );
}

/** The error has no column of its own, because two wide columns would leave too little space for either. */
function LetterSummary({ queue, letter }: { queue: string; letter: ListedMessage }): JSX.Element {
  const { reason, failed_step, blocks_key } = letter;
  return (
    <>
      <MessageSummary queue={queue} message={letter} />
      <div class="reason brief">{reason}</div>
      {failed_step !== undefined && (
        <small>
          In the step <code>{failed_step}</code>{' '}
        </small>
      )}
      {blocks_key && <Badge tone="warning">Blocks its key</Badge>}
    </>
  );
}

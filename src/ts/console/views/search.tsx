/** The search box of a queue, and the view of its results. */
import type { JSX } from 'preact';
import { useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { queuePath } from '../api.js';
import type { GroupCounts, ListedMessage, Queue } from '../api_types.js';
import { Empty, Notice } from '../components/feedback.js';
import { onSubmit, VERBATIM } from '../components/fields.js';
import { Card } from '../components/layout.js';
import { MessageSummary, Time } from '../components/message_cells.js';
import { kindColumn } from '../components/message_kind.js';
import { StatusBadge } from '../components/status.js';
import { type Column, Count, Table } from '../components/table.js';
import { formatNumber, plural } from '../format.js';
import { reloadAll, useRevision } from '../resource.js';
import { mayAbort, mayRedrive } from '../rights.js';
import { go, linkTo, linkWith, place } from '../router.js';
import { readableGroups } from '../session.js';
import { MATCHES_MAX, NO_PROGRESS, type SearchProgress, searchText, type TextQuery } from '../text_search.js';
import { BacklogActions } from './bulk_actions.js';
import { DeadLetterActions } from './dead_letter_actions.js';

const STATE_NAMES = {
  delayed: 'delayed messages',
  ready: 'ready messages',
  in_flight: 'messages in flight',
  dead: 'dead letters',
  settled: 'finished messages',
} as const;
const ENDINGS = {
  complete: 'The search is complete.',
  limit: `The search ends at ${MATCHES_MAX} messages, and there may be more. Enter a more specific text.`,
  stopped: 'The search was stopped before it had covered all messages.',
  failed: 'The search is incomplete.',
} as const;

interface Search extends SearchProgress {
  /** Missing while the search runs. */
  readonly ending?: keyof typeof ENDINGS;
  readonly error?: string;
}

/** Starts a search in `group`, or else in the default group. */
export function SearchBox({ queue, group }: { queue: string; group: string | undefined }): JSX.Element {
  const { contains = '' } = place.value.query;
  const [text, setText] = useState(contains);
  useLayoutEffect(() => setText(contains), [contains]);
  const search = (): void => go(linkTo(queuePath(queue, 'search'), { contains: text.trim(), group }));
  return (
    <form class="actions" onSubmit={onSubmit(search)}>
      <input
        type="search"
        aria-label="Search the messages"
        placeholder="Text in a body, key or header"
        size={27}
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
        {...VERBATIM}
      />
      <button type="submit">Search</button>
    </form>
  );
}

/** The results of the search that the URL describes. They appear while it runs. */
export function SearchResults({ queue }: { queue: Queue }): JSX.Element {
  const groups = readableGroups(queue).map(({ name }) => name);
  const { contains: text = '', group = groups.includes('default') ? 'default' : groups[0] } = place.value.query;
  const [search, stop] = useSearch({ queue: queue.name, group, text });
  const { matches, ending, error } = search;
  const columns: (Column<ListedMessage> | false)[] = [
    { label: 'Message', kind: 'title', cell: (row) => <MessageSummary queue={queue.name} message={row} /> },
    kindColumn(matches, (kind) => linkTo(queuePath(queue.name, 'messages'), { kind, group })),
    {
      label: 'State',
      cell: (row) => (
        <div class="state">
          <StatusBadge status={row} />
        </div>
      ),
    },
    { label: 'Attempts', kind: 'number', cell: ({ attempts }) => <Count value={attempts} /> },
    { label: 'Sent', cell: ({ sent_at }) => <Time instant={sent_at} /> },
  ];
  const letters = ending === undefined ? [] : matches.filter(({ state }) => state === 'dead');
  const actions = (
    <>
      {groups.length > 1 && (
        <select
          aria-label="Group"
          value={group}
          onChange={(event) => go(linkWith({ group: event.currentTarget.value }))}
        >
          {groups.map((name) => (
            <option key={name} value={name}>
              Group {name}
            </option>
          ))}
        </select>
      )}
      {letters.length > 0 && mayRedrive(queue) && (
        <DeadLetterActions queue={queue.name} letters={letters} kind="found" />
      )}
      <button type="button" onClick={ending === undefined ? stop : reloadAll}>
        {ending === undefined ? 'Stop' : 'Refresh'}
      </button>
    </>
  );
  return (
    <Card title="Search results" actions={actions}>
      {error !== undefined && <Notice tone="bad">{error}</Notice>}
      {(error === undefined || matches.length > 0) && (
        <div class="pager">
          <span role="status">
            Found {plural(matches.length, 'message')}
            {ending === undefined ? ' so far.' : `. ${ENDINGS[ending]}`}
          </span>
          {ending === undefined && (
            <Progress search={search} counts={queue.groups.find(({ name }) => name === group)} />
          )}
        </div>
      )}
      {ending !== undefined &&
        group !== undefined &&
        mayAbort(queue.name) &&
        matches.some(({ state }) => state !== 'dead' && state !== 'settled') && (
          <div class="pager">
            <div class="actions">
              <BacklogActions queue={queue} group={group} filter={{ contains: text }} />
            </div>
          </div>
        )}
      {matches.length > 0 && <Table label="Search results" columns={columns} rows={matches} keyOf={({ id }) => id} />}
      {matches.length === 0 && ending === 'complete' && (
        <Empty title={`No message contains “${text}”`}>
          Finished messages are found while they are in the queue's history.
        </Empty>
      )}
      {queue.dead_letter_queue && ending === 'complete' && (
        <div class="pager">
          <a href={linkTo(queuePath(queue.dead_letter_queue, 'search'), { contains: text })}>
            Search the dead letters that have moved to {queue.dead_letter_queue}
          </a>
        </div>
      )}
    </Card>
  );
}

/** The number of finished messages is unknown, and the other counts change during the scan. */
function Progress({ search, counts }: { search: SearchProgress; counts: GroupCounts | undefined }): JSX.Element {
  const { state, scanned } = search;
  const count = state === 'settled' ? undefined : counts?.[state];
  const total = count === undefined ? 0 : Math.max(count, scanned);
  return (
    <div class="actions">
      Searching the {STATE_NAMES[state]}: {formatNumber(scanned)} {total > 0 && `of ${formatNumber(total)} `}examined
      {total > 0 && <progress aria-label="Progress of the search" value={scanned} max={total} />}
    </div>
  );
}

/** Returns the search and the function that stops it. Each action or navigation starts a new one, even to the same URL. */
function useSearch(query: TextQuery): [Search, () => void] {
  const [search, setSearch] = useState<Search>(NO_PROGRESS);
  const controller = useMemo(() => new AbortController(), [place.value, query.group, useRevision()]);
  const update = (change: Partial<Search>): void => {
    if (!controller.signal.aborted) setSearch((old) => ({ ...old, ...change }));
  };
  useLayoutEffect(() => {
    setSearch(NO_PROGRESS);
    searchText(query, controller.signal, update).then(
      (ending) => update({ ending }),
      (error: Error) => update({ ending: 'failed', error: error.message }),
    );
    return () => controller.abort();
  }, [controller]);
  const stop = (): void => {
    update({ ending: 'stopped' });
    controller.abort();
  };
  return [search, stop];
}

/** Browses and searches the messages of a queue. Nothing here takes a lease. */
import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { queuePath, withQuery } from '../api.js';
import type { ListedMessage, Queue } from '../api_types.js';
import { type FieldReader, onSubmit, VERBATIM } from '../components/dialog.js';
import { Empty, Loaded } from '../components/feedback.js';
import { MessageSummary, STATES, StateBadge, Time } from '../components/message_cells.js';
import { type Column, Count, Pager, Table, usePageLinks } from '../components/table.js';
import { plural } from '../format.js';
import { searchMessages } from '../message_search.js';
import { reloadAll, useResource } from '../resource.js';
import { go, linkTo, linkWith, place } from '../router.js';

/** A stuck message is most likely in one of the first states, and the last one can have millions. */
const LISTED_STATES = ['dead', 'in_flight', 'delayed', 'ready'] as const;

/** The Messages tab. Its list does not poll, because rows would move while the user reads them. */
export function Messages({ queue }: { queue: Queue }): JSX.Element {
  const groups = queue.groups.filter(({ consumes_by }) => consumes_by === 'lease').map(({ name }) => name);
  const { state = '', key = '', from } = place.value.query;
  // A search covers all groups by default. A plain list shows one, because it would repeat most messages for each.
  const { group = key !== '' ? '' : groups.includes('default') ? 'default' : groups[0] } = place.value.query;
  const searched = group === '' && groups.length > 0 ? groups : [group];
  const paths = (state === '' ? LISTED_STATES : [state]).flatMap((each) =>
    searched.map((name) => withQuery(queuePath(queue.name, 'messages'), { group: name, state: each, key })),
  );
  const page = useResource(`${paths} ${from}`, () => searchMessages(paths, from), { poll_ms: null });
  const [text, setText] = useState(key);
  useEffect(() => setText(key), [key]);
  const links = usePageLinks(page.data?.next);
  const find = (field: FieldReader): void => {
    const id = field('by') === 'id' ? text.trim() : '';
    go(id === '' ? linkWith({ key: text, from: undefined }) : linkTo(queuePath(queue.name, 'messages', id)));
    reloadAll();
  };
  const choose = (name: string) => (event: JSX.TargetedEvent<HTMLSelectElement>) =>
    go(linkWith({ [name]: event.currentTarget.value, from: undefined }));
  const columns: (Column<ListedMessage> | false)[] = [
    { label: 'Message', kind: 'title', cell: (message) => <MessageSummary queue={queue.name} message={message} /> },
    searched.length > 1 && { label: 'Group', cell: (message) => message.group },
    { label: 'State', cell: (message) => <StateBadge state={message.state} /> },
    { label: 'Attempts', kind: 'number', cell: ({ attempts }) => <Count value={attempts} /> },
    { label: 'Sent', cell: ({ sent_at }) => <Time instant={sent_at} /> },
  ];
  return (
    <div class="card">
      <div class="card-title">
        <form class="actions search" onSubmit={onSubmit(find)}>
          <select name="by" aria-label="Find by">
            <option value="key">Key</option>
            <option value="id">ID</option>
          </select>
          <input
            type="search"
            name="text"
            aria-label="Key or ID"
            placeholder="Exact match"
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
            {...VERBATIM}
          />
          <button type="submit">Find</button>
        </form>
        <div class="actions">
          {groups.length > 1 && (
            <select aria-label="Group" value={group} onChange={choose('group')}>
              {key !== '' && <option value="">All groups</option>}
              {groups.map((name) => (
                <option key={name} value={name}>
                  Group {name}
                </option>
              ))}
            </select>
          )}
          <select aria-label="State" value={state} onChange={choose('state')}>
            <option value="">All states</option>
            {LISTED_STATES.map((each) => (
              <option key={each} value={each}>
                {STATES[each][0]}
              </option>
            ))}
          </select>
          <button type="button" onClick={reloadAll}>
            Refresh
          </button>
        </div>
      </div>
      <Loaded resource={page}>
        {({ messages, is_cut_short }) => (
          <>
            {messages.length > 0 ? (
              <Table
                label="Messages"
                columns={columns}
                rows={messages}
                keyOf={(row) => `${row.id} ${row.group} ${row.state}`}
              />
            ) : is_cut_short ? (
              <Empty title="No match so far">The search has covered a part of the queue.</Empty>
            ) : (
              <Empty title={`No ${from ? 'further ' : ''}messages${key === '' ? '' : ' with this key'}`}>
                Acknowledged messages are not listed. You can find one by its ID while it is in the queue's history.
              </Empty>
            )}
            {(messages.length > 0 || (links.previous ?? links.next) !== null) && (
              <Pager
                summary={`${plural(messages.length, 'message')} on this page`}
                next_label={is_cut_short ? 'Continue the search' : 'Next'}
                {...links}
              />
            )}
          </>
        )}
      </Loaded>
    </div>
  );
}

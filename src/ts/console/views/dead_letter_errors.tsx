/** Groups the dead letters of a queue by their last error. */
import type { JSX } from 'preact';
import { useRef } from 'preact/hooks';
import type { Queue } from '../api_types.js';
import { useFilteredList } from '../components/filter_input.js';
import { Card } from '../components/layout.js';
import { type Column, Count, Pager, Table } from '../components/table.js';
import { type ErrorGroup, groupByError } from '../error_groups.js';
import { formatNumber, plural } from '../format.js';
import { type LetterFilter, sampleDeadLetters } from '../message_search.js';
import { mayRedrive } from '../rights.js';
import { linkWith } from '../router.js';
import { DeadLetterActions, type Letter } from './dead_letter_actions.js';

const ERRORS_MAX = 8;

type Row = ErrorGroup<Letter>;

/**
 * The most frequent errors. The buttons name each counted letter by its id, because a request by `reason` would also
 * select every longer error that contains the text. It loads again when `has_dead` changes.
 */
export function DeadLetterErrors(props: {
  queue: Queue;
  /** All filters apply but `reason`, which this card chooses. */
  filter: LetterFilter;
  has_dead: boolean;
}): JSX.Element | null {
  const { queue, has_dead } = props;
  const { group, kind, tenant, key } = props.filter;
  const filter = { group, kind, tenant, key };
  // The list below reports a failure to load.
  const current = useFilteredList(JSON.stringify([filter, has_dead]), () => sampleDeadLetters(queue, filter));
  // The old rows stay while the new ones load, so that the filters below do not move. Their buttons do not.
  const shown_data = useRef(current.data);
  if ((current.data ?? current.error) !== undefined) shown_data.current = current.data;
  const data = shown_data.current;
  if (data === undefined || data.letters.length === 0) return null;
  const groups = groupByError(data.letters);
  const rows = groups.slice(0, ERRORS_MAX);
  const can_drop = queue.dead_letter_queue === null;
  const columns: (Column<Row> | false)[] = [
    {
      label: 'Error',
      kind: 'title',
      cell: ({ label, shared_text }) =>
        label === '' ? (
          <span class="faint">No reason given</span>
        ) : (
          <a class="reason brief" href={linkWith({ reason: shared_text, from: undefined })}>
            {label}
          </a>
        ),
    },
    { label: 'Count', kind: 'number', cell: ({ items }) => <Count value={items.length} /> },
    mayRedrive(queue) && {
      label: 'Actions',
      kind: 'actions',
      cell: ({ items }) =>
        current.data && <DeadLetterActions queue={queue.name} letters={items} kind="batch" can_drop={can_drop} />,
    },
  ];
  const shown = rows.length < groups.length ? `The ${rows.length} most frequent of ` : '';
  const counted = `${data.is_complete ? '' : 'the first '}${formatNumber(data.letters.length)}`;
  return (
    <Card title="Errors">
      <Table
        label="Errors"
        columns={columns}
        rows={rows}
        keyOf={({ items: [first] }) => `${first?.id} ${first?.group}`}
      />
      {(shown !== '' || !data.is_complete) && (
        <Pager
          summary={`${shown}${plural(groups.length, 'error')} among ${counted} dead letters`}
          previous={null}
          next={null}
        />
      )}
    </Card>
  );
}

/** Groups the dead letters of a queue by their last error. */
import type { JSX } from 'preact';
import type { Queue } from '../api_types.js';
import { Card } from '../components/layout.js';
import { type Column, Count, Pager, Table } from '../components/table.js';
import { formatNumber, plural } from '../format.js';
import { sampleDeadLetters } from '../message_search.js';
import { useResource } from '../resource.js';
import { linkWith } from '../router.js';
import { DeadLetterActions, type Letter, mayRedrive } from './dead_letter_actions.js';

const ERRORS_MAX = 8;

type Row = readonly [reason: string, letters: Letter[]];

/**
 * The most frequent errors. The buttons name each counted letter by its id, because a request by `reason` would also
 * select every longer error that contains the text. It loads again when `has_dead` changes.
 */
export function DeadLetterErrors(props: {
  queue: Queue;
  group: string | undefined;
  has_dead: boolean;
}): JSX.Element | null {
  const { queue, group, has_dead } = props;
  // The list below reports a failure to load.
  const { data } = useResource(`${group} ${has_dead}`, () => sampleDeadLetters(queue, group), { poll_ms: null });
  if (data === undefined || data.letters.length === 0) return null;
  const by_error = new Map<string, Letter[]>();
  for (const letter of data.letters) by_error.get(letter.reason)?.push(letter) ?? by_error.set(letter.reason, [letter]);
  const rows = [...by_error].sort(([, one], [, other]) => other.length - one.length).slice(0, ERRORS_MAX);
  const can_drop = queue.dead_letter_queue === null;
  const columns: (Column<Row> | false)[] = [
    {
      label: 'Error',
      kind: 'title',
      cell: ([reason]) =>
        reason === '' ? (
          <span class="faint">No reason given</span>
        ) : (
          <a class="reason brief" href={linkWith({ reason, from: undefined })}>
            {reason}
          </a>
        ),
    },
    { label: 'Count', kind: 'number', cell: ([, letters]) => <Count value={letters.length} /> },
    mayRedrive(queue) && {
      label: 'Actions',
      kind: 'actions',
      cell: ([, letters]) => (
        <DeadLetterActions queue={queue.name} letters={letters} kind="batch" can_drop={can_drop} />
      ),
    },
  ];
  const shown = rows.length < by_error.size ? `The ${rows.length} most frequent of ` : '';
  const counted = `${data.is_complete ? '' : 'the first '}${formatNumber(data.letters.length)}`;
  return (
    <Card title="Errors">
      <Table label="Errors" columns={columns} rows={rows} keyOf={([reason]) => reason} />
      {(shown !== '' || !data.is_complete) && (
        <Pager
          summary={`${shown}${plural(by_error.size, 'error')} among ${counted} dead letters`}
          previous={null}
          next={null}
        />
      )}
    </Card>
  );
}

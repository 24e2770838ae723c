/** Tables and their paging. At phone width, the style sheet turns each row into a block of labelled values. */
import type { ComponentChildren, JSX } from 'preact';
import { useRef } from 'preact/hooks';
import { formatNumber } from '../format.js';
import { go, linkWith, place } from '../router.js';

/** A column of a {@link Table}. */
export interface Column<Row> {
  readonly label: string;
  /** Selects the column's style. `title` and `wide` take a whole line at phone width. */
  readonly kind?: 'title' | 'number' | 'wide' | 'actions' | 'select';
  /** Replaces the label in the heading. */
  readonly heading?: ComponentChildren;
  readonly sorted?: 'ascending' | 'descending' | undefined;
  readonly cell: (row: Row) => ComponentChildren;
}

/** A table. A column that is `false` is left out. */
export function Table<Row>(props: {
  label: string;
  columns: readonly (Column<Row> | false)[];
  rows: readonly Row[];
  keyOf: (row: Row) => string;
}): JSX.Element {
  const columns = props.columns.filter((column) => column !== false);
  return (
    <table aria-label={props.label}>
      <thead>
        <tr>
          {columns.map(({ label, kind, heading, sorted }) => (
            <th key={label} scope="col" data-kind={kind} aria-sort={sorted}>
              {kind === 'select' ? (
                <Target>{heading}</Target>
              ) : (
                (heading ?? <span class={kind === 'actions' ? 'unseen' : 'label'}>{label}</span>)
              )}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {props.rows.map((row) => (
          <tr key={props.keyOf(row)}>
            {columns.map(({ label, kind, cell }) => (
              <td key={label} data-kind={kind} data-label={label}>
                {kind === 'select' ? <Target>{cell(row)}</Target> : cell(row)}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

/** Widens the area in which a tap ticks a checkbox. */
function Target({ children }: { children: ComponentChildren }): JSX.Element {
  // biome-ignore lint/a11y/noLabelWithoutControl: the child is the checkbox
  return <label class="target">{children}</label>;
}

/** A number. Zero is faint, so that the other numbers stand out. */
export function Count({ value }: { value: number | null | undefined }): JSX.Element {
  return <span class={value ? undefined : 'faint'}>{formatNumber(value)}</span>;
}

/** The foot of a paged list. `previous` and `next` are links, or null if there is no such page. */
export function Pager(props: {
  summary: string;
  previous: string | null;
  next: string | null;
  previous_label?: string;
  next_label?: string;
}): JSX.Element {
  const { summary, previous, next, previous_label = 'Previous', next_label = 'Next' } = props;
  const button = (label: string, link: string | null): JSX.Element => (
    <button type="button" class="small" disabled={link === null} onClick={() => link !== null && go(link)}>
      {label}
    </button>
  );
  return (
    <div class="pager">
      <span>{summary}</span>
      {(previous ?? next) !== null && (
        <div class="actions">
          {button(previous_label, previous)}
          {button(next_label, next)}
        </div>
      )}
    </div>
  );
}

/**
 * Returns the links of a list that the API pages only forwards, by the parameter `from` of the URL. It remembers the
 * pages that the user has passed. After a reload, it can only go back to the first page.
 */
export function usePageLinks(next: string | null | undefined): Omit<Parameters<typeof Pager>[0], 'summary'> {
  const { from = '' } = place.value.query;
  const earlier = useRef(new Map<string, string>()).current;
  if (next && next !== from) earlier.set(next, from);
  return {
    previous: from === '' ? null : linkWith({ from: earlier.get(from) }),
    previous_label: from === '' || earlier.has(from) ? 'Previous' : 'First page',
    next: next ? linkWith({ from: next }) : null,
  };
}

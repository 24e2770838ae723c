/** Shows the kind of a message. */
import type { JSX } from 'preact';
import { KEY_BYTES_MAX } from '../../common/queue_api/api_limits.js';
import { KIND_HEADER } from '../../common/queue_api/message_fields.js';
import { printable } from '../../common/text/printable.js';
import type { Message } from '../api_types.js';
import { NONE } from '../format.js';
import { linkWith } from '../router.js';
import type { Column } from './table.js';

/** The kind of a message, if it has one. */
export function kindOf({ headers }: Message): string | undefined {
  return headers[KIND_HEADER] || undefined;
}

/** A kind on one line. It links to its list, unless the header is too long for a list to select by it. */
export function KindLink({ kind, link }: { kind: string; link: string }): JSX.Element {
  const text = printable(kind);
  return new TextEncoder().encode(kind).length > KEY_BYTES_MAX ? <span>{text}</span> : <a href={link}>{text}</a>;
}

/** The column of a list in which some message has a kind. By default, a kind's link narrows the current list to it. */
export function kindColumn(
  rows: readonly Message[],
  linkOf = (kind: string): string => linkWith({ kind, from: undefined }),
): Column<Message> | false {
  const cell = (row: Message): JSX.Element => {
    const kind = kindOf(row);
    return <span class="clipped">{kind === undefined ? NONE : <KindLink kind={kind} link={linkOf(kind)} />}</span>;
  };
  return rows.some(kindOf) && { label: 'Kind', cell };
}

import type { JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { cutToLength } from '../../common/text/error_text.js';
import type { Message } from '../api_types.js';
import { bytesOf, formatHex, formatJson } from '../body_format.js';
import { formatBytes } from '../format.js';
import { CopyButton, Empty } from './feedback.js';
import { Card } from './layout.js';

/** A larger body is shown without colours, which need an element for each value. */
const COLOURED_BYTES_MAX = 32 * 1024;
/** A longer body is cut off until the user asks for all of it. */
const SHOWN_CHARACTERS_MAX = 256 * 1024;

type Format = 'JSON' | 'Text' | 'Hex';

/** The body of a message as JSON, text or hex. It starts in the first of these that fits the body. */
export function MessageBody({ message }: { message: Message }): JSX.Element {
  const { body, body_base64 } = message;
  const bytes = useMemo(() => bytesOf(message), [body, body_base64]);
  const json = useMemo(() => (body === undefined ? null : formatJson(body)), [body]);
  const [format, setFormat] = useState<Format>(json !== null ? 'JSON' : body !== undefined ? 'Text' : 'Hex');
  const [shows_all, setShowsAll] = useState(false);
  const text = useMemo(() => {
    if (format === 'JSON') return json?.map((piece) => piece.text).join('') ?? '';
    return format === 'Hex' ? formatHex(bytes) : (body ?? new TextDecoder().decode(bytes));
  }, [format, bytes]);
  const is_cut = !shows_all && text.length > SHOWN_CHARACTERS_MAX;
  const pieces = format === 'JSON' && bytes.length <= COLOURED_BYTES_MAX && !is_cut ? json : null;
  const formats: Format[] = json === null ? ['Text', 'Hex'] : ['JSON', 'Text', 'Hex'];
  const actions = (
    <>
      <span class="faint">{formatBytes(bytes.length)}</span>
      <div class="segments">
        {formats.map((each) => (
          <button key={each} type="button" class="small" aria-pressed={each === format} onClick={() => setFormat(each)}>
            {each}
          </button>
        ))}
      </div>
      <CopyButton text={body ?? body_base64 ?? ''} what={body === undefined ? 'body as base64' : 'body'} />
    </>
  );
  return (
    <Card title="Body" actions={actions}>
      {bytes.length === 0 ? (
        <Empty title="The body is empty" />
      ) : (
        // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll a long body
        <pre class={format === 'Hex' ? 'body hex' : 'body'} tabIndex={0}>
          {pieces?.map(({ kind, text: part }) =>
            kind === 'plain' ? part : <span class={`json-${kind}`}>{part}</span>,
          ) ?? (is_cut ? cutToLength(text, SHOWN_CHARACTERS_MAX) : text)}
        </pre>
      )}
      {is_cut && (
        <div class="pager">
          <span>This is only the beginning of the body.</span>
          <button type="button" class="small" onClick={() => setShowsAll(true)}>
            Show all
          </button>
        </div>
      )}
    </Card>
  );
}

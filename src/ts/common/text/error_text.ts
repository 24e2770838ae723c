/** The form of the text of a failed attempt. The SDK writes it, and stores read it. */

/** The error of a nack that names none. */
export const NO_REASON = 'the worker rejected the message';

/** The error of an attempt that has no stored one. */
export const LEASE_EXPIRED = 'the lease expired';

/** The error of a message that was aborted after a restore, although the lost cluster may have run it. */
export const HISTORY_LOST =
  'history_lost: the message was aborted, but may have run before the restore: check its effects, then drop it';

/** Separates the description of an error from its stack. */
export const STACK_HEADING = '\n\nStack trace:\n';

/** Separates the stack, which may be empty, from the lines that the attempt has logged. */
export const LOG_HEADING = '\n\nLog:\n';

/** The description of an error, without the stack that the SDK has added. */
export function withoutStack(text: string): string {
  const at = text.indexOf(STACK_HEADING);
  return at === -1 ? text : text.slice(0, at);
}

/** Splits the text of a failed attempt. `stack` is empty if it has none, and `log` is absent. */
export function splitError(text: string): { description: string; stack: string; log?: string } {
  const description = withoutStack(text);
  const [stack = '', ...log] = text.slice(description.length + STACK_HEADING.length).split(LOG_HEADING);
  return { description, stack, ...(log.length > 0 && { log: log.join(LOG_HEADING) }) };
}

/** The text of a failed attempt, without the lines that it has logged. */
export function withoutLog(text: string): string {
  const { description, stack } = splitError(text);
  return stack === '' ? description : description + STACK_HEADING + stack;
}

/** Like `slice(0, length_max)`, but it leaves out a character, such as an emoji, that the cut would halve. */
export function cutToLength(text: string, length_max: number): string {
  const splits_pair = (text.codePointAt(length_max - 1) ?? 0) > 0xffff;
  return text.slice(0, splits_pair ? length_max - 1 : length_max);
}

/** The longest beginning of a text that fits into `bytes_max` bytes of UTF-8. */
export function cutText(text: string, bytes_max: number): string {
  // A UTF-16 unit takes at most three bytes, so a short text needs no measuring.
  if (3 * text.length <= bytes_max) return text;
  return text.slice(0, new TextEncoder().encodeInto(text, new Uint8Array(bytes_max)).read);
}

/** Decodes up to `bytes_max` bytes of UTF-8, and leaves out a character that the cut would halve. */
export function decodeStart(bytes: Uint8Array, bytes_max: number): string {
  const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
  return decoder.decode(bytes.subarray(0, bytes_max), { stream: bytes.length > bytes_max });
}

/** Reads message bodies from a stream, as bytes and in bounded memory. */
import { formatBytes } from '../table.js';

const NEWLINE = 0x0a;

/** A line without its newline. The first line has the number 1. */
export interface Line {
  readonly number: number;
  readonly bytes: Buffer;
}

/** Reads a whole stream. Rejects as soon as it exceeds the limit. */
export async function readAll(input: AsyncIterable<Buffer>, bytes_max: number): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of input) {
    bytes += chunk.length;
    if (bytes > bytes_max) throw new Error(`${tooLarge('the input', bytes_max)}; --lines sends each line on its own`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/**
 * Yields the non-empty lines in batches, as soon as they arrive. A line above the limit ends the iteration with an
 * error, after all lines before it.
 */
export async function* readLines(
  input: AsyncIterable<Buffer>,
  { line_bytes_max, lines_max }: { readonly line_bytes_max: number; readonly lines_max: number },
): AsyncGenerator<Line[]> {
  let rest: Buffer = Buffer.alloc(0);
  let number = 1;
  for await (const chunk of input) {
    rest = Buffer.concat([rest, chunk]);
    const lines: Line[] = [];
    for (let end = rest.indexOf(NEWLINE); end >= 0 && end <= line_bytes_max; end = rest.indexOf(NEWLINE)) {
      if (end > 0) lines.push({ number, bytes: rest.subarray(0, end) });
      rest = rest.subarray(end + 1);
      number += 1;
    }
    while (lines.length > 0) yield lines.splice(0, lines_max);
    if (rest.length > line_bytes_max) throw new Error(tooLarge(`line ${number}`, line_bytes_max));
  }
  if (rest.length > 0) yield [{ number, bytes: rest }];
}

function tooLarge(what: string, bytes_max: number): string {
  return `${what} is larger than the ${formatBytes(bytes_max)} that a message may have`;
}

/**
 * Compares `HttpReader` with the parser of Node.js. However the input is split, both must find the same requests,
 * except that `HttpReader` may refuse more under a rule in `STRICTER`. The soak runs 40 times as many
 * cases.
 */
import test from 'ava';
import { fc } from '../../../support/seeded.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { NodeHttp, type ParseResult, parseWithReader, refusedPart } from './http_parsers.js';

const RUNS = IS_SOAK ? 200_000 : 5_000;

interface Rule {
  /** Matches a refused request that breaks the rule. */
  readonly offence: RegExp;
  /** A request that `HttpReader` refuses and Node.js accepts. */
  readonly example: string;
}

const CHUNKED = 'POST /a HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n';
const STRICTER: Readonly<Record<string, Rule>> = {
  'a request line has single spaces': {
    offence: /^(?:\r\n)*[A-Z-]+ +[^ ]+ +HTTP.*\r\n/,
    example: 'POST  /a HTTP/1.1\r\n\r\n',
  },
  'a target is a path': { offence: /^(?:\r\n)*[A-Z-]+ [^/]/, example: 'POST http://a/b HTTP/1.1\r\n\r\n' },
  'the version is HTTP/1.0 or 1.1': {
    offence: /^(?:\r\n)*[^\r]*(?<! HTTP\/1\.[01])\r\n/,
    example: 'POST /a HTTP/2.0\r\n\r\n',
  },
  'empty lines before a request end with CR LF': {
    offence: /^(?:\r\n)*(?:\n|\r(?!\n))/,
    example: '\nPOST /a HTTP/1.1\r\n\r\n',
  },
  'chunked is the only coding, and not in HTTP/1.0': {
    offence: /\r\ntransfer-encoding:/i,
    example: 'POST /a HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n',
  },
  'no header line ends with a tab': { offence: /\t *\r\n/, example: 'POST /a HTTP/1.1\r\nX: a\t\r\n\r\n' },
  'a length has at most 15 digits': {
    offence: /\r\ncontent-length: *\d{16}/i,
    example: 'POST /a HTTP/1.1\r\nContent-Length: 0000000000000003\r\n\r\nabc',
  },
  'the size of a chunk has at most 8 digits': {
    offence: /\r\n[0-9a-f]{9,}/i,
    example: `${CHUNKED}000000003\r\nabc\r\n0\r\n\r\n`,
  },
  'extensions of a chunk have a name, and a value after any equals sign': {
    offence: /\r\n[0-9a-f]+;/i,
    example: `${CHUNKED}3;a=\r\nabc\r\n0\r\n\r\n`,
  },
};

/** Request smuggling cases: a proxy and a server could disagree on where these requests end. */
const SMUGGLING: Readonly<Record<string, string>> = {
  'Content-Length before Transfer-Encoding': 'Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n',
  'Transfer-Encoding before Content-Length': 'Transfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n0\r\n\r\n',
  'two lengths': 'Content-Length: 3\r\nContent-Length: 4\r\n\r\nabcd',
  'the same length twice': 'Content-Length: 3\r\nContent-Length: 3\r\n\r\nabc',
  'two lengths in one line': 'Content-Length: 3, 3\r\n\r\nabc',
  'a length with a sign': 'Content-Length: +3\r\n\r\nabc',
  'a negative length': 'Content-Length: -3\r\n\r\nabc',
  'a length in hexadecimal': 'Content-Length: 0x3\r\n\r\nabc',
  'an empty Content-Length': 'Content-Length:\r\n\r\nabc',
  'a space before the colon': 'Content-Length : 3\r\n\r\nabc',
  'a line that ends with LF alone': 'X: a\nContent-Length: 3\r\n\r\nabc',
  'a line that ends with CR alone': 'X: a\rContent-Length: 3\r\n\r\nabc',
  'a head that ends with LF alone': 'Content-Length: 3\r\n\nabc\r\n\r\n',
  'a folded line': 'X: a\r\n Content-Length: 3\r\n\r\nabc',
  'a NUL in a name': 'Content-Length\0: 3\r\n\r\nabc',
  'a NUL in a value': 'X: \0\r\n\r\n',
  'another coding after chunked': 'Transfer-Encoding: chunked, identity\r\n\r\n0\r\n\r\n',
  'a control character before chunked': 'Transfer-Encoding: \x0bchunked\r\n\r\n0\r\n\r\n',
  'a chunk that is longer than its size': 'Transfer-Encoding: chunked\r\n\r\n3\r\nabcd\r\n0\r\n\r\n',
  'a chunk that ends with LF alone': 'Transfer-Encoding: chunked\r\n\r\n1\r\n\r\n',
  'a size with a sign': 'Transfer-Encoding: chunked\r\n\r\n+3\r\nabc\r\n0\r\n\r\n',
  'a size with a prefix': 'Transfer-Encoding: chunked\r\n\r\n0x3\r\nabc\r\n0\r\n\r\n',
  'a size with a space': 'Transfer-Encoding: chunked\r\n\r\n3 \r\nabc\r\n0\r\n\r\n',
  'a size that wraps around': 'Transfer-Encoding: chunked\r\n\r\n10000000000000003\r\nabc\r\n0\r\n\r\n',
  'a size that ends with LF alone': 'Transfer-Encoding: chunked\r\n\r\n3\nabc\r\n0\r\n\r\n',
  'an extension over two lines': 'Transfer-Encoding: chunked\r\n\r\n3;a="\r\n"\r\nabc\r\n0\r\n\r\n',
  'Content-Length in the trailer': 'Transfer-Encoding: chunked\r\n\r\n0\r\nContent-Length: 3\r\n\r\nabc',
};

/** Pairs of a framing header and a matching body. */
const FRAMED = [
  ['', ''],
  ['Content-Length: 3\r\n', 'abc'],
  ['content-length:0\r\n', ''],
  ['Content-Length: 12\r\n', 'POST / HTTP/'],
  ['Transfer-Encoding: chunked\r\n', '3\r\nabc\r\n0\r\n\r\n'],
  ['transfer-encoding: Chunked\r\n', 'A\r\n0123456789\r\n1;a=b;c="d e"\r\n\n\r\n0\r\nX: y\r\n\r\n'],
] as const;
const PLAIN_FIELDS = [
  'Host: a\r\n',
  'Connection: Keep-Alive\r\n',
  'X-Empty:\r\n',
  'X: \ta\tb \xff  \r\n',
  'x: again\r\n',
  'Expect: 100-continue\r\n',
  'Cookie: a=b; c=d\r\n',
];
/** Upgrade is omitted, because Node.js drops the rest of the piece after such a request. */
const ODD_FIELDS = [
  'Connection: close\r\n',
  'Connection: x, CLOSE , y\r\n',
  'Connection: keep-alive, close\r\n',
  'Connection: closed\r\n',
  'Content-Length: 3\r\n',
  'Content-Length: +3\r\n',
  'Content-Length: -1\r\n',
  'Content-Length: 0x3\r\n',
  'Content-Length: 3, 3\r\n',
  'Content-Length: 3 3\r\n',
  'Content-Length:\t3\r\n',
  'Content-Length:\r\n',
  'Content-Length: 0000000000000000003\r\n',
  'Content-Length: 18446744073709551616\r\n',
  'Content-Length : 3\r\n',
  'Transfer-Encoding: chunked\r\n',
  'Transfer-Encoding : chunked\r\n',
  'Transfer-Encoding: gzip, chunked\r\n',
  'Transfer-Encoding: chunked, identity\r\n',
  'Transfer-Encoding: identity\r\n',
  'Transfer-Encoding: xchunked\r\n',
  'Transfer-Encoding:\r\n chunked\r\n',
  'Transfer-Encoding:\x0bchunked\r\n',
  'X: a\r\n folded\r\n',
  'X: a\nY: b\r\n',
  'X: a\rb\r\n',
  'X: \0\r\n',
  'X\0: a\r\n',
  'no colon\r\n',
  ': no name\r\n',
  `X: ${'x'.repeat(9_000)}\r\n`,
];
const ODD_BODIES = [
  '0\r\n\r\n',
  '3\r\nabcd\r\n0\r\n\r\n',
  '3\nabc\r\n0\r\n\r\n',
  '3 \r\nabc\r\n0\r\n\r\n',
  '-3\r\nabc\r\n0\r\n\r\n',
  '+3\r\nabc\r\n0\r\n\r\n',
  '0x3\r\nabc\r\n0\r\n\r\n',
  '3;\r\nabc\r\n0\r\n\r\n',
  '3;a="\r\n"\r\nabc\r\n0\r\n\r\n',
  '100000003\r\nabc\r\n0\r\n\r\n',
  'fffffffffffffffff\r\nabc\r\n0\r\n\r\n',
  '000000000000003\r\nabc\r\n0\r\n\r\n',
  '0\r\nContent-Length: 5\r\n\r\nhello',
  '0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n',
  '0\r\nX : y\r\n\r\n',
];
const ODD_LINES = [
  'GET /a HTTP/1.0',
  'POST /a?b=c#d HTTP/1.0',
  'POST  /a HTTP/1.1',
  'POST /a  HTTP/1.1',
  'POST /a b HTTP/1.1',
  'POST /\xe4 HTTP/1.1',
  'POST http://a:1/b HTTP/1.1',
  'OPTIONS * HTTP/1.1',
  'CONNECT a:1 HTTP/1.1',
  'post /a HTTP/1.1',
  'NONSENSE /a HTTP/1.1',
  'POST /a HTTP/2.0',
  'POST /a HTTP/1.11',
  'POST /a http/1.1',
  'POST /a',
  '\r\nPOST /a HTTP/1.1',
  '\nPOST /a HTTP/1.1',
  ' POST /a HTTP/1.1',
];

interface Change {
  readonly at: number;
  readonly removed: number;
  readonly added: string;
}

const mostly = <T>(usual: fc.Arbitrary<T>, odd: fc.Arbitrary<T>): fc.Arbitrary<T> =>
  fc.oneof({ arbitrary: usual, weight: 9 }, { arbitrary: odd, weight: 1 });
const fields = fc.array(mostly(fc.constantFrom(...PLAIN_FIELDS), fc.constantFrom(...ODD_FIELDS)), { maxLength: 4 });
const requests = fc
  .record({
    line: mostly(fc.constant('POST /a HTTP/1.1'), fc.constantFrom(...ODD_LINES)),
    before: fields,
    framed: fc.constantFrom(...FRAMED),
    after: fields,
    odd_body: mostly(fc.constant(null), fc.constantFrom(...ODD_BODIES)),
  })
  .map(({ line, before, framed: [framing, body], after, odd_body }) =>
    [line, '\r\n', ...before, framing, ...after, '\r\n', odd_body ?? body].join(''),
  );
const changes: fc.Arbitrary<Change[]> = fc.array(
  fc.record({
    at: fc.nat(600),
    removed: fc.nat(2),
    added: fc.constantFrom(
      '',
      '\r',
      '\n',
      '\r\n',
      ' ',
      '\t',
      '\0',
      ':',
      ',',
      ';',
      '0',
      '1',
      '+',
      '-',
      'x',
      '\x7f',
      '\x80',
    ),
  }),
  { maxLength: 2 },
);
const inputs = fc.record({
  requests: fc.array(requests, { minLength: 1, maxLength: 3 }),
  changes: fc.oneof(fc.constant([]), changes),
  cuts: fc.array(fc.nat(600), { maxLength: 4 }),
});

function changed(text: string, edits: readonly Change[]): string {
  return edits.reduce((old, { at, removed, added }) => old.slice(0, at) + added + old.slice(at + removed), text);
}

function pieces(bytes: Buffer, cuts: readonly number[]): Buffer[] {
  const ends = [...cuts, bytes.length].sort((a, b) => a - b);
  return ends.map((end, index) => bytes.subarray(ends[index - 1] ?? 0, end)).filter(({ length }) => length > 0);
}

/** Describes how the two results differ. Returns null if they agree or a rule in `STRICTER` explains the difference. */
function difference(bytes: Buffer, ours: ParseResult, theirs: ParseResult): string | null {
  const same = JSON.stringify(ours.requests) === JSON.stringify(theirs.requests);
  if (same && ours.refused === theirs.refused) return null;
  const common = theirs.requests.slice(0, ours.requests.length);
  if (ours.refused && JSON.stringify(ours.requests) === JSON.stringify(common)) {
    const part = refusedPart(bytes);
    if (Object.values(STRICTER).some(({ offence }) => offence.test(part))) return null;
  }
  return `ours ${JSON.stringify(ours)}, Node.js ${JSON.stringify(theirs)}`;
}

const node = new NodeHttp();

for (const [name, text] of Object.entries(SMUGGLING)) {
  test(`refuses ${name}, wherever the input is split`, async (t) => {
    const bytes = Buffer.from(`POST /a HTTP/1.1\r\n${text}`, 'latin1');
    for (let cut = 0; cut < bytes.length; cut += 1) {
      t.deepEqual(parseWithReader(pieces(bytes, [cut])), { requests: [], refused: true }, `cut at ${cut}`);
    }
    t.deepEqual(await node.parse([bytes]), { requests: [], refused: true });
  });
}

for (const [name, { offence, example }] of Object.entries(STRICTER)) {
  test(`stricter than Node.js: ${name}`, async (t) => {
    const bytes = Buffer.from(example);
    t.deepEqual(parseWithReader([bytes]), { requests: [], refused: true });
    t.regex(refusedPart(bytes), offence);
    const { requests: accepted, refused } = await node.parse([bytes]);
    t.deepEqual([accepted.length, refused], [1, false]);
  });
}

/** HTTP allows a tab after an element of a list, but Node.js then overlooks the connection option. */
const TAB_AFTER_OPTION = /(?:close|keep-alive) *\t[ \t]*,/i;

test('a tab after the option close still closes the connection', (t) => {
  for (const value of ['close\t, x', 'x, CLOSE\t , y']) {
    const text = `POST /a HTTP/1.1\r\nConnection: ${value}\r\n\r\nPOST /b HTTP/1.1\r\n\r\n`;
    const { requests: accepted, refused } = parseWithReader([Buffer.from(text)]);
    t.deepEqual([accepted.length, refused], [1, false]);
  }
});

test('parses generated input as Node.js does, or refuses it under a stricter rule', async (t) => {
  let accepted = 0;
  let refused = 0;
  const property = fc.asyncProperty(inputs, async ({ requests: texts, changes: edits, cuts }) => {
    // A parser may detect an error only at the end of a line, so the input ends with empty lines.
    const bytes = Buffer.from(`${changed(texts.join(''), edits)}\r\n\r\n`, 'latin1');
    fc.pre(!TAB_AFTER_OPTION.test(bytes.toString('latin1')));
    const cut = pieces(bytes, cuts);
    const ours = parseWithReader(cut);
    accepted += ours.requests.length;
    refused += ours.refused ? 1 : 0;
    const found = difference(bytes, ours, await node.parse(cut));
    if (found !== null) throw new Error(found);
  });
  await fc.assert(property, { numRuns: RUNS, includeErrorInReport: true });
  t.true(accepted > RUNS / 2 && refused > RUNS / 10, `${accepted} accepted, ${refused} refused`);
});

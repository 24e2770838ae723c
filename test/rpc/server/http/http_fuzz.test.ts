/**
 * The HTTP reader against that of Node.js: the same bytes, in whatever pieces, are the same requests or are refused. Where the two differ
 * ours refuses what the other takes, by one of the rules below. PHXQUEUE_TEST_FULL=1 tries many times as much.
 */
import test from 'ava';
import fc from 'fast-check';
import { NodeHttp, ourVerdict, refusedPart, type Verdict } from './http_verdicts.js';

const RUNS = process.env['PHXQUEUE_TEST_FULL'] === '1' ? 200_000 : 5_000;

interface Rule {
  /** Finds the offence in the request that it is about. */
  readonly offence: RegExp;
  /** Refused here, taken by Node.js. */
  readonly example: string;
}

const CHUNKED = 'POST /a HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n';
const STRICTER: Readonly<Record<string, Rule>> = {
  'a request line has single spaces': {
    offence: /^(?:\r\n)*[A-Z-]+ +[^ ]+ +HTTP.*\r\n/,
    example: 'POST  /a HTTP/1.1\r\n\r\n',
  },
  'a target is a path': { offence: /^(?:\r\n)*[A-Z-]+ [^/]/, example: 'POST http://a/b HTTP/1.1\r\n\r\n' },
  'only HTTP/1.0 and 1.1 are spoken': {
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
  'extensions of a chunk have a name, and a value behind the equals sign': {
    offence: /\r\n[0-9a-f]+;/i,
    example: `${CHUNKED}3;a=\r\nabc\r\n0\r\n\r\n`,
  },
};

/** Requests that a proxy in front may take for more or fewer than a server behind it. */
const SMUGGLING: Readonly<Record<string, string>> = {
  'a length beside chunks': 'Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n',
  'chunks beside a length': 'Transfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n0\r\n\r\n',
  'two lengths': 'Content-Length: 3\r\nContent-Length: 4\r\n\r\nabcd',
  'the same length twice': 'Content-Length: 3\r\nContent-Length: 3\r\n\r\nabc',
  'two lengths in one line': 'Content-Length: 3, 3\r\n\r\nabc',
  'a length with a sign': 'Content-Length: +3\r\n\r\nabc',
  'a negative length': 'Content-Length: -3\r\n\r\nabc',
  'a length in hexadecimal': 'Content-Length: 0x3\r\n\r\nabc',
  'no length where it should be': 'Content-Length:\r\n\r\nabc',
  'a space before the colon': 'Content-Length : 3\r\n\r\nabc',
  'a line that ends with LF alone': 'X: a\nContent-Length: 3\r\n\r\nabc',
  'a line that ends with CR alone': 'X: a\rContent-Length: 3\r\n\r\nabc',
  'a head that ends with LF alone': 'Content-Length: 3\r\n\nabc\r\n\r\n',
  'a folded line': 'X: a\r\n Content-Length: 3\r\n\r\nabc',
  'a NUL in a name': 'Content-Length\0: 3\r\n\r\nabc',
  'a NUL in a value': 'X: \0\r\n\r\n',
  'another coding behind chunks': 'Transfer-Encoding: chunked, identity\r\n\r\n0\r\n\r\n',
  'chunks behind a control character': 'Transfer-Encoding: \x0bchunked\r\n\r\n0\r\n\r\n',
  'a chunk that is longer than its size': 'Transfer-Encoding: chunked\r\n\r\n3\r\nabcd\r\n0\r\n\r\n',
  'a chunk that ends with LF alone': 'Transfer-Encoding: chunked\r\n\r\n1\r\n\r\n',
  'a size with a sign': 'Transfer-Encoding: chunked\r\n\r\n+3\r\nabc\r\n0\r\n\r\n',
  'a size with a prefix': 'Transfer-Encoding: chunked\r\n\r\n0x3\r\nabc\r\n0\r\n\r\n',
  'a size with a space': 'Transfer-Encoding: chunked\r\n\r\n3 \r\nabc\r\n0\r\n\r\n',
  'a size that wraps around': 'Transfer-Encoding: chunked\r\n\r\n10000000000000003\r\nabc\r\n0\r\n\r\n',
  'a size that ends with LF alone': 'Transfer-Encoding: chunked\r\n\r\n3\nabc\r\n0\r\n\r\n',
  'an extension over two lines': 'Transfer-Encoding: chunked\r\n\r\n3;a="\r\n"\r\nabc\r\n0\r\n\r\n',
  'a length behind the chunks': 'Transfer-Encoding: chunked\r\n\r\n0\r\nContent-Length: 3\r\n\r\nabc',
};

/** Bodies, with the header that tells where they end. */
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
/** None with Upgrade: Node.js loses what comes behind such a request in the same piece. */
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

/** Null if the two agree, or if one of the rules says why not. */
function difference(bytes: Buffer, ours: Verdict, theirs: Verdict): string | null {
  const same = JSON.stringify(ours.requests) === JSON.stringify(theirs.requests);
  if (same && ours.refused === theirs.refused) return null;
  const common = theirs.requests.slice(0, ours.requests.length);
  if (ours.refused && JSON.stringify(ours.requests) === JSON.stringify(common)) {
    const part = refusedPart(bytes);
    if (Object.values(STRICTER).some(({ offence }) => offence.test(part))) return null;
  }
  return `ours ${JSON.stringify(ours)}, that of Node.js ${JSON.stringify(theirs)}`;
}

const node = new NodeHttp();

for (const [name, text] of Object.entries(SMUGGLING)) {
  test(`${name}: refused, in whatever pieces it comes`, async (t) => {
    const bytes = Buffer.from(`POST /a HTTP/1.1\r\n${text}`, 'latin1');
    for (let cut = 0; cut < bytes.length; cut += 1) {
      t.deepEqual(ourVerdict(pieces(bytes, [cut])), { requests: [], refused: true }, `cut at ${cut}`);
    }
    t.deepEqual(await node.verdict([bytes]), { requests: [], refused: true });
  });
}

for (const [name, { offence, example }] of Object.entries(STRICTER)) {
  test(`stricter than Node.js: ${name}`, async (t) => {
    const bytes = Buffer.from(example);
    t.deepEqual(ourVerdict([bytes]), { requests: [], refused: true });
    t.regex(refusedPart(bytes), offence);
    const { requests: taken, refused } = await node.verdict([bytes]);
    t.deepEqual([taken.length, refused], [1, false]);
  });
}

test('the same bytes are the same requests as for Node.js, or are refused', async (t) => {
  let taken = 0;
  let refused = 0;
  const property = fc.asyncProperty(inputs, async ({ requests: texts, changes: edits, cuts }) => {
    // What is refused may be seen only when its line is complete.
    const bytes = Buffer.from(`${changed(texts.join(''), edits)}\r\n\r\n`, 'latin1');
    const cut = pieces(bytes, cuts);
    const ours = ourVerdict(cut);
    taken += ours.requests.length;
    refused += ours.refused ? 1 : 0;
    const found = difference(bytes, ours, await node.verdict(cut));
    if (found !== null) throw new Error(found);
  });
  await fc.assert(property, { numRuns: RUNS, includeErrorInReport: true });
  t.true(taken > RUNS / 2 && refused > RUNS / 10, `${taken} taken, ${refused} refused`);
});

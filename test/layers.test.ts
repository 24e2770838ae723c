import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import test from 'ava';

const SOURCE = resolve('src/ts');

/** What every folder may import. */
const COMMON: readonly string[] = ['disk.js', 'errors.js', 'event_channel.js', 'socket_reader.js', 'work_budget.js'];

/** Which folders a folder may import from, besides itself and COMMON. */
const ALLOWED: Readonly<Record<string, readonly string[]>> = {
  common: [],
  protocol: [],
  store_client: ['protocol', 'config', 'rpc'],
  config: ['protocol'],
  wal: [],
  'paxos/core': [],
  paxos: ['paxos/core', 'wal'],
  ops: [],
  rpc: ['protocol'],
  replica: ['protocol', 'config', 'wal', 'paxos/core', 'paxos', 'rpc', 'ops'],
  store: ['protocol', 'config', 'wal', 'paxos/core', 'paxos', 'rpc', 'ops', 'replica'],
  lock: ['protocol', 'config', 'wal', 'paxos/core', 'paxos', 'rpc', 'ops', 'replica'],
  lock_client: ['protocol', 'config', 'rpc', 'producer'],
  scheduler: ['protocol', 'config', 'rpc', 'ops', 'producer', 'lock_client'],
  producer: ['store_client', 'protocol', 'config', 'rpc'],
  consumer: ['store_client', 'protocol', 'config', 'rpc', 'producer', 'ops', 'lock_client'],
  cli: [
    'store_client',
    'protocol',
    'config',
    'wal',
    'paxos/core',
    'paxos',
    'rpc',
    'ops',
    'producer',
    'consumer',
    'store',
    'replica',
    'lock',
    'lock_client',
    'scheduler',
  ],
};

/** What would make the protocol core depend on more than its inputs. */
const IMPURE =
  /\b(?:Date|Math\.random|performance|process|set(?:Timeout|Interval|Immediate)|queueMicrotask|Promise|async|await)\b/;

interface Source {
  /** Relative to src/ts. */
  readonly path: string;
  readonly text: string;
  readonly imports: readonly string[];
}

function sources(): Source[] {
  return readdirSync(SOURCE, { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts') && !path.includes('generated'))
    .map((path) => {
      const text = readFileSync(join(SOURCE, path), 'utf8');
      const imports = [...text.matchAll(/(?:from|import)\s*\(?\s*'([^']+)'/g)].map(([, name]) => name ?? '');
      return { path, text, imports };
    });
}

function folderOf(path: string): string {
  if (path.startsWith('paxos/core/')) return 'paxos/core';
  return path.includes('/') ? (path.split('/')[0] ?? '') : '';
}

function withoutComments(text: string): string {
  return text.replace(/\/\*[\s\S]*?\*\//g, '').replace(/\/\/.*$/gm, '');
}

test('imports point downward only', (t) => {
  const all = sources();
  t.true(all.length > 50, 'the sources were found');
  const wrong: string[] = [];
  for (const { path, imports } of all) {
    const folder = folderOf(path);
    if (folder === '') continue;
    const allowed = ALLOWED[folder];
    t.truthy(allowed, `${folder} has a place in the layers`);
    for (const name of imports.filter((candidate) => candidate.startsWith('.'))) {
      const target = relative(SOURCE, resolve(SOURCE, dirname(path), name));
      const targetFolder = folderOf(target);
      const fine =
        COMMON.includes(target) ||
        targetFolder === 'common' ||
        targetFolder === folder ||
        allowed?.includes(targetFolder) === true;
      if (!fine) wrong.push(`${path} imports ${target}`);
    }
  }
  t.deepEqual(wrong, []);
});

/** Step machines outside of the core. */
const PURE: readonly string[] = [
  'paxos/bootstrap/machine.ts',
  'paxos/bootstrap/peer_memory.ts',
  'paxos/bootstrap/node_report.ts',
];

test('the protocol core has no packages, clock, randomness or promises', (t) => {
  const core = sources().filter(({ path }) => folderOf(path) === 'paxos/core' || PURE.includes(path));
  t.true(core.length > 5, 'the core was found');
  for (const { path, text, imports } of core) {
    t.deepEqual(
      imports.filter((name) => !name.startsWith('.')),
      [],
      path,
    );
    t.is(IMPURE.exec(withoutComments(text)), null, path);
  }
});

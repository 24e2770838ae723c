/** Checks the direction of imports in src/ts. */
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import test from 'ava';

const SOURCE = 'src/ts';

/** The other subsystems that each subsystem may import, types included. Every file may import `common` and `errors.ts`. */
const SUBSYSTEMS: Readonly<Record<string, string>> = {
  common: '',
  protocol: '',
  wal: '',
  ops: '',
  config: 'protocol',
  rpc: 'protocol',
  paxos: 'wal',
  replica: 'protocol config wal paxos rpc ops',
  store: 'protocol config wal paxos rpc ops replica store_client',
  lock: 'protocol config paxos rpc ops replica',
  store_client: 'protocol rpc',
  lock_client: 'protocol config rpc',
  scheduler: 'protocol config rpc ops lock_client',
  producer: 'protocol config rpc store_client',
  consumer: 'protocol config rpc ops store_client lock_client',
  gateway: 'protocol config rpc ops store_client producer backup',
  serve: 'protocol wal paxos rpc ops replica store store_client gateway',
  restore: 'protocol config wal paxos rpc replica store store_client lock serve backup',
  backup: 'protocol rpc',
  sdk: '',
  postgres: 'sdk',
  cli: [
    'protocol config wal paxos rpc ops replica store store_client producer consumer',
    'gateway serve backup restore sdk postgres lock scheduler',
  ].join(' '),
  console: '',
};

/**
 * Single files that may import one more subsystem. A consumer enqueues only to retry and recognizes a
 * `NonRetryableError`, a store may host a gateway, and the pid file uses the log's folder lock.
 */
const EXCEPTIONS: Readonly<Record<string, string>> = {
  'console/api_types.ts': 'gateway',
  'consumer/dispatch/item_handling.ts': 'sdk',
  'consumer/retry/retry.ts': 'producer',
  'consumer/runtime.ts': 'producer',
  'ops/pid_file.ts': 'wal',
  'store/main.ts': 'gateway',
};

/**
 * The sibling folders whose code each sub-folder may import; unlisted sub-folders import none. The files at the top of a
 * subsystem wire its sub-folders together or are shared by them, so they are not restricted.
 */
const SUBFOLDERS: Readonly<Record<string, string>> = {
  'backup/follow': 'destination series',
  'backup/series': 'destination',
  'common/diagnostics': 'text',
  'common/net': 'addon diagnostics files throttling time',
  'common/options': 'files text time',
  'common/queue_api': 'options text',
  'common/stream': 'encoding queue_api',
  'config/server': 'syntax',
  'console/views': 'components',
  'consumer/dispatch': 'retry',
  'consumer/fetch': 'dispatch',
  'consumer/server': 'fetch',
  'gateway/api': 'auth cluster',
  'gateway/http': 'api',
  'gateway/auth': 'api',
  'gateway/cluster': 'api',
  'gateway/push': 'api',
  'gateway/process': 'push api cluster auth',
  'gateway/sign_in': 'api auth cluster',
  'gateway/sqs': 'api auth http',
  'gateway/stream': 'api http',
  'paxos/features': 'core',
  'paxos/checkpoint': 'core',
  'paxos/storage': 'core checkpoint',
  'paxos/membership': 'core checkpoint',
  'paxos/bootstrap': 'core storage',
  'paxos/repair': 'core checkpoint storage state_transfer',
  'paxos/state_transfer': 'core checkpoint storage repair',
  'paxos/transport': 'core bootstrap state_transfer',
  'paxos/driver': 'core checkpoint storage state_transfer repair',
  'postgres/follow_ups': 'schema',
  'postgres/inbox': 'schema',
  'postgres/outbox': 'schema',
  'postgres/relay': 'schema outbox follow_ups',
  'producer/send': 'routing',
  'store/cluster': 'shared queue features host',
  'store/delivery': 'shared queue features cluster host',
  'store/features': 'shared queue delivery cluster host',
  'store/host': 'shared queue features delivery cluster numbered pub_bridge',
  'store/numbered': 'shared host',
  'store/pub_bridge': 'delivery host',
  'store/queue': 'shared',
  'wal/portable': 'format',
  'wal/repair': 'format',
};

/** The layers of `sdk/`, from the lowest up. The last one stands for the files at the top of that folder. */
const SDK_LAYERS = 'base formats transport lease_thread sending leases session workflows api working .'.split(' ');

/**
 * The one cycle in `sdk/`, which follows from the public types: a `Queue` takes a handler, a handler gets a `Message`,
 * and a `Message` and its `Step` send to a `Queue` or a `MessageKind`.
 */
const SDK_CYCLE = [
  ...['queue', 'kind', 'kind_router', 'group', 'settings', 'settings_options'],
  ...['worker_factory', 'worker_options', 'message', 'step', 'step_calls', 'children'],
].map((name) => `sdk/api/${name}.ts`);

/** The code that applies the commands of named queues on every replica, and the state machine that calls it. */
const REPLICATED =
  /^store\/(?:queue\/|(?:features|cluster)\/\w+\/state\/|host\/(?:partitions\/|state\/|changes\/(?:records|repeated_send)\.ts))/;
/** The folders that serve only named queues. `host/` and `pub_bridge/` serve numbered queues too. */
const NAMED_QUEUES = /^store\/(?:queue|features|delivery|cluster|host\/(?:partitions|changes))\//;
/** The most files of `store/` that may reach each other through imports. */
const STORE_CYCLE_FILES_MAX = 10;

/** Deterministic state machines, whose results depend only on their inputs. So are the files of `REPLICATED`. */
const PURE = /^paxos\/(?:core\/|bootstrap\/(?:machine|peer_memory|node_report)\.ts)/;
/** This file takes a hash function from `node:crypto`, which gives the same result on every replica. */
const PURE_WITH_PACKAGE = 'store/queue/digests.ts';
const IMPURE =
  /\b(?:Date|Math\.random|performance|process|set(?:Timeout|Interval|Immediate)|queueMicrotask|Promise|async|await)\b/;

/** The files that connect the gateway's operations to HTTP, the stream and SQS. No other file knows Fastify. */
const TRANSPORTS = /^gateway\/(?:http\/|(?:gateway|stream\/route|sqs\/endpoint|process\/request_metrics)\.ts)/;
/** The operations that take and return decoded values, so that a transport without JSON can call them. */
const DECODED_OPERATIONS = /^gateway\/api\/(?:operation|sending\/send|receiving\/(?:receive|settle)|group_rights)\.ts/;

const FILES = readdirSync(SOURCE, { recursive: true, encoding: 'utf8' })
  .filter((path) => /\.tsx?$/.test(path) && !path.includes('generated'))
  .map((path) => ({ path, code: withoutComments(readFileSync(join(SOURCE, path), 'utf8')) }));

const IMPORTS = FILES.flatMap(({ path, code }) =>
  [...code.matchAll(/(?:^(?:import|export) (type )?[^;]*?from |import\()'([^']+)'/gm)].map(([, type, name = '']) => ({
    from: path,
    /** Null for a package. */
    to: targetOf(path, name)?.replace(/\.js$/, '.ts') ?? null,
    name,
    is_type: type !== undefined,
  })),
);
const LOCAL_IMPORTS = IMPORTS.flatMap(({ to, ...rest }) => (to === null ? [] : [{ to, ...rest }]));
const CODE_IMPORTS = LOCAL_IMPORTS.filter(({ is_type }) => !is_type);
/** The files that each file imports, types included. */
const TARGETS = new Map(FILES.map(({ path }): [string, string[]] => [path, []]));
for (const { from, to } of LOCAL_IMPORTS) TARGETS.get(from)?.push(to);

/** The console reaches the gateway's declarations through `#gateway`. */
function targetOf(path: string, name: string): string | null {
  if (name.startsWith('#gateway/')) return name.slice(1);
  return name.startsWith('.') ? join(dirname(path), name) : null;
}

function withoutComments(text: string): string {
  return text.replace(/\/\*[\s\S]*?\*\//g, '').replace(/\/\/.*$/gm, '');
}

function foldersOf(path: string): string[] {
  return path.split('/').slice(0, -1);
}

test('subsystems import only the layers below them', (t) => {
  t.true(LOCAL_IMPORTS.length > 500, 'the imports were found');
  const forbidden = LOCAL_IMPORTS.filter(({ from, to }) => {
    const [[subsystem], [target = to]] = [foldersOf(from), foldersOf(to)];
    if (subsystem === undefined || [subsystem, 'common', 'errors.ts'].includes(target)) return false;
    if (EXCEPTIONS[from] === target) return false;
    return !SUBSYSTEMS[subsystem]?.split(' ').includes(target);
  });
  t.deepEqual(forbidden, []);
});

test('only the start of a store from files knows the configuration files, types included', (t) => {
  const readers = LOCAL_IMPORTS.filter(({ from, to }) => from.startsWith('store/') && to.startsWith('config/'));
  t.deepEqual([...new Set(readers.map(({ from }) => from))].sort(), ['store/from_files.ts', 'store/main.ts']);
  // Nor does `serve` reach them through its store. The loop also visits the files that it adds.
  const reached = new Set(['serve/node_store.ts']);
  for (const file of reached) for (const { from, to } of LOCAL_IMPORTS) if (from === file) reached.add(to);
  t.true(reached.has('store/store.ts') && reached.has('replica/replica_server.ts'), 'the imports were found');
  t.deepEqual(
    LOCAL_IMPORTS.filter(
      ({ from, to }) => reached.has(from) && !from.startsWith('config/') && to.startsWith('config/'),
    ),
    [],
  );
});

test('sub-folders import only the sibling folders that are listed for them', (t) => {
  const forbidden = CODE_IMPORTS.filter(({ from, to }) => {
    const [[subsystem, folder], [target_subsystem, target]] = [foldersOf(from), foldersOf(to)];
    // The SDK has a stricter test below.
    if (subsystem === 'sdk') return false;
    if (subsystem !== target_subsystem || folder === undefined || target === undefined) return false;
    return (
      target !== folder && target !== 'generated' && !SUBFOLDERS[`${subsystem}/${folder}`]?.split(' ').includes(target)
    );
  });
  t.deepEqual(forbidden, []);
});

test("the gateway's operations import neither Fastify nor a transport, not even types", (t) => {
  const fastify = IMPORTS.filter(({ name }) => /^@?fastify\b/.test(name));
  t.true(fastify.length > 5, 'the imports were found');
  t.deepEqual(
    fastify.filter(({ from }) => !TRANSPORTS.test(from)),
    [],
  );
  const operations = LOCAL_IMPORTS.filter(({ from }) => /^gateway\/(?:api|auth|cluster|push)\//.test(from));
  t.deepEqual(
    operations.filter(({ to }) => /^gateway\/(?:http|stream|sqs)\//.test(to)),
    [],
  );
});

test('the operations that send, receive and settle know no JSON', (t) => {
  const files = FILES.filter(({ path }) => DECODED_OPERATIONS.test(path));
  t.is(files.length, 5);
  for (const { path, code } of files) t.notRegex(code, /json|base64|(?:routes?|schema|validation)\.js/i, path);
});

function cyclesOf(imports: typeof LOCAL_IMPORTS): string[] {
  const cycles: string[] = [];
  const visited = new Set<string>();
  const visit = (file: string, trail: readonly string[]): void => {
    if (trail.includes(file)) cycles.push([...trail.slice(trail.indexOf(file)), file].join(' -> '));
    if (visited.has(file)) return;
    visited.add(file);
    for (const { from, to } of imports) if (from === file) visit(to, [...trail, file]);
  };
  for (const { from } of imports) visit(from, []);
  return cycles;
}

/** Returns some files, and all that they import directly or indirectly. */
function reachedFrom(files: readonly string[]): Set<string> {
  const reached = new Set(files);
  // The loop also visits the files that it adds.
  for (const file of reached) for (const target of TARGETS.get(file) ?? []) reached.add(target);
  return reached;
}

test('no file imports its own code through a cycle', (t) => {
  t.deepEqual(cyclesOf(CODE_IMPORTS), []);
});

test("the files of the gateway's stream form no cycle, not even through types", (t) => {
  const imports = LOCAL_IMPORTS.filter(({ from }) => from.startsWith('gateway/stream/'));
  t.true(imports.length > 20, 'the imports were found');
  t.deepEqual(cyclesOf(imports), []);
});

/** The imports within `store/`, types included. */
const STORE_IMPORTS = LOCAL_IMPORTS.filter(({ from, to }) => from.startsWith('store/') && to.startsWith('store/'));

test('the core of the queue imports only itself and the shared code of the store, even for types', (t) => {
  const imports = STORE_IMPORTS.filter(({ from }) => from.startsWith('store/queue/'));
  t.true(imports.length > 100, 'the imports were found');
  t.deepEqual(
    imports.filter(({ to }) => !/^store\/(?:queue|shared)\//.test(to)),
    [],
  );
});

test('features import each other without a cycle, even through types', (t) => {
  const featureOf = (path: string): string => /^store\/features\/(\w+)\//.exec(path)?.[1] ?? '';
  const imports = STORE_IMPORTS.map((each) => ({ ...each, from: featureOf(each.from), to: featureOf(each.to) }));
  const between = imports.filter(({ from, to }) => from !== '' && to !== '' && from !== to);
  t.true(between.length > 20, 'the imports were found');
  t.deepEqual(cyclesOf(between), []);
});

test(`no cycle in the store has more than ${STORE_CYCLE_FILES_MAX} files, even through types`, (t) => {
  const files = FILES.map(({ path }) => path).filter((path) => path.startsWith('store/'));
  const reached = new Map(files.map((file) => [file, reachedFrom([file])]));
  const cycles = [...reached].map(([file, targets]) => [...targets].filter((each) => reached.get(each)?.has(file)));
  t.true(cycles.length > 300, 'the files were found');
  t.deepEqual(cycles.find(({ length }) => length > STORE_CYCLE_FILES_MAX) ?? [], []);
});

test("replicated code imports none of the master's code, not even types", (t) => {
  const imports = STORE_IMPORTS.filter(({ from }) => REPLICATED.test(from));
  t.true(imports.length > 100, 'the imports were found');
  // The state machine also applies the commands of numbered queues, whose folders have no separate replicated part.
  const isAllowed = ({ from, to }: { from: string; to: string }): boolean =>
    REPLICATED.test(to) ||
    to.startsWith('store/shared/') ||
    (from.startsWith('store/host/state/') && to.startsWith('store/numbered/'));
  t.deepEqual(
    imports.filter((each) => !isAllowed(each)),
    [],
  );
});

test('only the replay of stored commands knows the feature levels below the lowest that serves', (t) => {
  const importers = LOCAL_IMPORTS.filter(({ to }) => to === 'store/queue/stored_levels.ts');
  t.true(importers.length > 5, 'the imports were found');
  t.deepEqual(
    importers.filter(({ from }) => !REPLICATED.test(from)),
    [],
  );
});

test('named and numbered queues import nothing of each other, and their shared code imports neither', (t) => {
  const numbered = /^store\/numbered\//;
  const rules = [
    { importer: NAMED_QUEUES, forbidden: [numbered] },
    { importer: numbered, forbidden: [NAMED_QUEUES] },
    { importer: /^store\/shared\//, forbidden: [NAMED_QUEUES, numbered, /^store\/pub_bridge\//] },
  ];
  for (const { importer, forbidden } of rules) {
    const imports = LOCAL_IMPORTS.filter(({ from }) => importer.test(from));
    t.true(imports.length > 5, `the imports of ${importer} were found`);
    t.deepEqual(
      imports.filter(({ to }) => forbidden.some((each) => each.test(to))),
      [],
    );
  }
});

const SDK_IMPORTS = LOCAL_IMPORTS.filter(({ from, to }) => from.startsWith('sdk/') && to.startsWith('sdk/'));

test('each layer of the SDK imports only the layers below it, types included', (t) => {
  const layerOf = (path: string): string => foldersOf(path)[1] ?? '.';
  const heightOf = (path: string): number => SDK_LAYERS.indexOf(layerOf(path));
  const layers = FILES.filter(({ path }) => path.startsWith('sdk/')).map(({ path }) => layerOf(path));
  t.deepEqual([...new Set(layers)].sort(), SDK_LAYERS.toSorted());
  t.true(SDK_IMPORTS.filter(({ is_type }) => is_type).length > 100, 'the imports of types were found');
  t.deepEqual(
    SDK_IMPORTS.filter(({ from, to }) => heightOf(to) > heightOf(from)),
    [],
  );
});

test('the files of the SDK form no cycle but that of its public types, not even through types', (t) => {
  // The known cycle counts as one file, so that a file that joins it shows up as a new cycle.
  const merge = (path: string): string => (SDK_CYCLE.includes(path) ? 'sdk/api/queue.ts' : path);
  const imports = SDK_IMPORTS.map((each) => ({ ...each, from: merge(each.from), to: merge(each.to) }));
  t.deepEqual(cyclesOf(imports.filter(({ from, to }) => from !== to)), []);
});

test('the modules that the console shares with the server import nothing but each other', (t) => {
  const shared = new Set([
    'common/queue_api/api_limits.ts',
    'common/time/duration.ts',
    'common/text/error_text.ts',
    'common/queue_api/queue_settings.ts',
    'common/queue_api/rights.ts',
    'common/queue_api/search_scan.ts',
  ]);
  const used = CODE_IMPORTS.filter(({ from, to }) => from.startsWith('console/') && shared.has(to));
  t.is(new Set(used.map(({ to }) => to)).size, shared.size);
  const reachable = new Set([...shared, 'common/queue_api/feature_levels.ts']);
  t.deepEqual(
    IMPORTS.filter(({ from, to }) => reachable.has(from) && !reachable.has(to ?? '')),
    [],
  );
});

test('the entry points of the client package do not reach the addon, not even through types', (t) => {
  const reached = reachedFrom(['client.ts', 'opentelemetry.ts', 'postgres.ts']);
  t.true(reached.size > 50, 'the imports were found');
  t.deepEqual(
    LOCAL_IMPORTS.filter(({ from, to }) => reached.has(from) && to.startsWith('common/addon/')),
    [],
  );
});

test('the Paxos core imports nothing but itself, errors.ts and the coding of integers', (t) => {
  const allowed = ['errors.ts', 'common/encoding/little_endian.ts'];
  const outside = IMPORTS.filter(
    ({ from, to }) => from.startsWith('paxos/core/') && !allowed.includes(to ?? '') && !to?.startsWith('paxos/core/'),
  );
  t.deepEqual(outside, []);
});

test('the deterministic state machines use no packages, clock, randomness or promises', (t) => {
  const isPure = (path: string): boolean => PURE.test(path) || REPLICATED.test(path);
  const pure = FILES.filter(({ path }) => isPure(path));
  t.true(pure.length > 100, 'the files were found');
  for (const { path, code } of pure) t.is(IMPURE.exec(code), null, path);
  t.deepEqual(
    IMPORTS.filter(({ from, to }) => isPure(from) && to === null).map(({ from }) => from),
    [PURE_WITH_PACKAGE],
  );
  t.regex(FILES.find(({ path }) => path === PURE_WITH_PACKAGE)?.code ?? '', /^import \{ hash \} from 'node:crypto';$/m);
});

test('no file imports a value of node:http, which would load a second copy of undici', (t) => {
  t.deepEqual(
    FILES.filter(({ code }) => /^import (?!type )[^;]* from 'node:http';/m.test(code)).map(({ path }) => path),
    [],
  );
});

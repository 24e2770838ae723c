/** Every public name of release 0.1.0 still exists. Adding a name needs no change to these tests. */
import test, { type ExecutionContext } from 'ava';
import { CURRENT, Deployment } from './deployment.js';
import { type ConfigSamples, UNKNOWN_KEY, unknownKeys } from './names/config_keys.js';
import { type Flags, flagError } from './names/flags.js';
import { declaredNames, protoNames, runtimeNames } from './names/sdk.js';
import { NAMES_LAYOUT, serverNames } from './names/servers.js';
import { fixture } from './released_data.js';

function released(category: string): string[] {
  return fixture(`names/${category}.json`);
}

/** The released names of a category that are not among `current`. */
function missing(t: ExecutionContext, category: string, current: readonly string[]): string[] {
  const found = new Set(current);
  t.true(released(category).length > 0, category);
  return released(category).filter((name) => !found.has(name));
}

test('exports, event channels and return codes of release 0.1.0 exist', async (t) => {
  t.deepEqual(missing(t, 'exports', await runtimeNames(CURRENT)), []);
});

test('types, members, options and error codes of release 0.1.0 are declared', async (t) => {
  t.deepEqual(missing(t, 'types', await declaredNames(CURRENT, released('types'))), []);
});

test('RPC methods and protobuf fields of release 0.1.0 keep their numbers and types', (t) => {
  t.deepEqual(missing(t, 'proto', protoNames(CURRENT)), []);
});

test('programs of release 0.1.0 accept their commands and flags', async (t) => {
  for (const [command, flags] of Object.entries(fixture<Flags>('names/flags.json'))) {
    t.is(await flagError(command, flags), null, command);
  }
});

test('configuration keys of release 0.1.0 are known', async (t) => {
  for (const [file, keys] of Object.entries(await unknownKeys(fixture<ConfigSamples>('names/config_keys.json')))) {
    t.deepEqual(keys, [UNKNOWN_KEY], file);
  }
});

test('routes, status keys, metrics and JSON output of release 0.1.0 are served', async (t) => {
  const deployment = await Deployment.forTest(t, NAMES_LAYOUT);
  const status_keys = released('status_keys');
  const names = await serverNames(deployment, CURRENT, (found) => status_keys.every((key) => found.has(key)));
  t.deepEqual(
    Object.entries(names).flatMap(([category, current]) => missing(t, category, current)),
    [],
  );
});

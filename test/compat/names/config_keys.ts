/** Extracts the configuration keys of a release, and checks that this checkout's programs still know them. */
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as ClientConf from '../../../src/ts/config/client_conf.js';
import { loadClientConf } from '../../../src/ts/config/client_conf.js';
import type { Shape } from '../../../src/ts/config/fields.js';
import { CURRENT, dataUrl, runProgram } from '../deployment.js';
import { isRecord } from '../shape.js';
import { importModule } from './sdk.js';

/** By file: a document that has every key of that file, with a value of the right type. */
export type ConfigSamples = Record<string, Record<string, unknown>>;

/**
 * A key that no program knows, added to each sample file. A warning about it proves that the program has read the file
 * and does warn about unknown keys.
 */
export const UNKNOWN_KEY = 'nosuchkey';

const TOPIC_FILES = ['topic', 'store', 'consumer', 'scheduler', 'lock'];
const SERVERS = ['store', 'lock', 'scheduler', 'consumer'];

/** Stands in for the release's schema builders, so that each schema evaluates to a sample document. */
const SAMPLE_BUILDERS = `
const same = (value) => value;
export const message = same, required = same, optional = same, flag = same;
export const list = (element) => [element];
export const int32 = (fallback = 0, { min = 0 } = {}) => Math.max(fallback, min);
export const uint64 = String;
export const port = ({ min = 1 } = {}) => min;
export const text = (fallback) => fallback || 'sample';
export const name = () => 'sample';
export const ipv4 = () => '127.0.0.1';
export const choice = (_, fallback) => fallback;`;

async function evaluateSchemas(release: string, file: string, schemas: readonly string[]): Promise<ConfigSamples> {
  const url = pathToFileURL(join(release, 'dist/src/ts/config', file));
  const code = (await readFile(url, 'utf8')).replaceAll(/from '(\.[^']+)'/g, (_, path: string) => {
    return `from '${path === './fields.js' ? dataUrl(SAMPLE_BUILDERS) : new URL(path, url)}'`;
  });
  return (await import(dataUrl(`${code}\nexport const samples = { ${schemas.join()} };`))).samples;
}

/** Extracts the keys from the schemas of release 0.1.0. */
export async function extractConfigKeys(release: string): Promise<ConfigSamples> {
  const json_schemas = ['global', ...TOPIC_FILES].map((name) => `${name}_config`);
  const client = await evaluateSchemas(release, 'client_conf.js', ['client_conf', 'server']);
  return {
    ...(await evaluateSchemas(release, 'schema.js', json_schemas)),
    ...(await evaluateSchemas(
      release,
      'server_conf.js',
      SERVERS.map((name) => `${name}_conf`),
    )),
    client_conf: { ...client['client_conf'], Server0: client['server'] },
  };
}

/** The path of every key, such as `STORE_CONF.Server.Port`, in a build from 0.2.0 on, whose schemas list their keys. */
export async function schemaKeys(build: string): Promise<string[]> {
  type Schemas = Record<string, { readonly shape?: Shape | undefined }>;
  const load = (file: string): Promise<Schemas> => importModule(build, `config/${file}.js`);
  const paths = (schemas: Readonly<Schemas>, prefix: string): string[] =>
    Object.entries(schemas).flatMap(([key, { shape = {} }]) => [prefix + key, ...paths(shape, `${prefix}${key}.`)]);
  const client = await importModule<typeof ClientConf>(build, 'config/client_conf.js');
  const files = Object.entries({ ...(await load('schema')), ...(await load('server/server_conf')) });
  return [
    ...paths(Object.fromEntries(files.filter(([name]) => /_CONF(?:IG)?$/.test(name))), ''),
    ...paths({ ...client.GENERAL_SECTIONS, ServerN: client.SERVER_SECTION }, 'CLIENT_CONF.'),
  ];
}

function ini(sample: Record<string, unknown> = {}): string {
  const sections = Object.entries(sample).map(([name, keys]) => {
    const lines = Object.entries(isRecord(keys) ? keys : {}).map(([key, value]) => `${key} = ${value}\n`);
    return `[${name}]\n${lines.join('')}`;
  });
  return `${sections.join('')}${UNKNOWN_KEY} = 1\n`;
}

function json(sample: object | undefined, camel_case: boolean): string {
  const text = JSON.stringify({ [UNKNOWN_KEY]: 1, ...sample });
  const camel = (key: string): string => key.replaceAll(/_(.)/g, (_, next: string) => next.toUpperCase());
  return camel_case ? text.replaceAll(/"\w+":/g, camel) : text;
}

/** Runs this checkout's programs on the sample files. Resolves to the keys that they report as unknown, by file. */
export async function unknownKeys(samples: ConfigSamples): Promise<Record<string, string[]>> {
  const folder = await mkdtemp(join(tmpdir(), 'phxqueue-compat-'));
  const found: Record<string, string[]> = {};
  const note = (probe: string, output: string): void => {
    found[probe] = [...new Set([...output.matchAll(/(\w+): unknown (?:key|section)/g)].map(([, key = '']) => key))];
  };
  try {
    for (const camel_case of [false, true]) {
      const paths = Object.fromEntries(TOPIC_FILES.map((name) => [`${name}_config_path`, `${name}_config`]));
      const infos = samples['global_config']?.['topic_infos'];
      const global = { topic_infos: [{ ...(Array.isArray(infos) ? infos[0] : {}), ...paths }] };
      await writeFile(join(folder, 'global_config'), json(global, camel_case));
      for (const name of Object.values(paths)) await writeFile(join(folder, name), json(samples[name], camel_case));
      const { stderr } = await runProgram(CURRENT, 'config_check_main', ['-f', 'global_config'], folder);
      for (const name of ['global_config', ...Object.values(paths)]) {
        const lines = stderr.split('\n').filter((line) => line.includes(`${name}: `));
        note(`${name}${camel_case ? ' in camel case' : ''}`, lines.join('\n'));
      }
    }
    // Each server logs the warnings about its own file, and then exits because the global file `sample` does not exist.
    for (const kind of SERVERS) {
      const name = `${kind}_conf`;
      await writeFile(join(folder, name), kind === 'consumer' ? json(samples[name], false) : ini(samples[name]));
      const { stderr } = await runProgram(CURRENT, `${kind}_main`, ['-c', name], folder);
      note(name, stderr + (await readFile(join(folder, 'log', `${kind}_main.INFO`), 'utf8').catch(() => '')));
    }
    // No program prints warnings about the client configuration, so call its loader directly.
    const warnings: string[] = [];
    await writeFile(join(folder, 'client_conf'), ini(samples['client_conf']));
    loadClientConf(join(folder, 'client_conf'), { onWarning: (line) => warnings.push(line) });
    note('client_conf', warnings.join('\n'));
    return found;
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

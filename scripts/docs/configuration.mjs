// Generates the configuration reference from the schemas and from configuration.template.
//
// The template is Markdown with two directives:
//   @keys PATH...   starts a table for the objects at these schema paths. Each following line, up to a blank one, is
//                   `key: description`. A description that starts with "Ignored." moves the key to the ignored keys.
//   @ignored        is replaced by the table of ignored keys.
import { readFileSync } from 'node:fs';
import { GENERAL_SECTIONS, SERVER_SECTION } from '../../dist/src/ts/config/client_conf.js';
import { SILENT_REPORTER } from '../../dist/src/ts/config/report.js';
import * as json from '../../dist/src/ts/config/schema.js';
import * as server from '../../dist/src/ts/config/server/server_conf.js';

const SCHEMAS = {
  global: json.GLOBAL_CONFIG,
  topicconfig: json.TOPIC_CONFIG,
  storeconfig: json.STORE_CONFIG,
  consumerconfig: json.CONSUMER_CONFIG,
  schedulerconfig: json.SCHEDULER_CONFIG,
  lockconfig: json.LOCK_CONFIG,
  store_server: server.STORE_CONF,
  lock_server: server.LOCK_CONF,
  scheduler_server: server.SCHEDULER_CONF,
  consumer_server: server.CONSUMER_CONF,
  client: { shape: { ...GENERAL_SECTIONS, ServerN: SERVER_SECTION } },
};
const INT32_MAX = '2147483647';
const IGNORED = 'Ignored.';

/** Calls `read` with a context that collects errors. Returns the result and the remedy of the first error. */
function probe(read) {
  const fixes = [];
  const report = { ...SILENT_REPORTER, error: (_location, _problem, fix) => fixes.push(fix) };
  return { value: read({ file: '', key: '', report }), fix: fixes[0] };
}

/** A field states its type and range in the error for an invalid value, so the page always agrees with the errors. */
function typeOf(field) {
  const is_list = Array.isArray(probe(field.absent).value);
  if (field.shape) return is_list ? 'list of objects' : 'object';
  const type = scalarType(probe((at) => field.read(is_list ? [{}] : {}, at)).fix);
  return is_list ? `list of ${type}` : type;
}

function scalarType(fix) {
  const [, min, max, unit, names] =
    /^give a number from (\S+) to (\d+)(?: \((.+?)\))?(?:, or one of (.+))?/.exec(fix) ?? [];
  if (names === 'false, true') return '0 or 1';
  if (names) return `${min} to ${max}, or ${quoted(names)}`;
  if (max?.length > INT32_MAX.length) return 'unsigned 64-bit integer';
  const range = max === INT32_MAX ? `≥ ${min}` : `${min} to ${max}`;
  if (max) return unit ? `${range} ${unit}` : `integer ${range}`;
  if (fix.startsWith('give one of ')) return quoted(fix.slice('give one of '.length));
  if (/^give one (IP address|without a port)/.test(fix)) return 'IP address or host name';
  if (fix === 'put it in quotes') return 'string';
  throw new Error(`cannot derive a type from the message "${fix}"`);
}

function quoted(words) {
  return words.replaceAll(/\w+/g, '`$&`');
}

function defaultOf(field) {
  const { value, fix } = probe(field.absent);
  if (fix !== undefined) return 'required';
  if (value === null) return 'not set';
  if (value === '' || Array.isArray(value)) return 'empty';
  return typeof value === 'string' ? `\`${value}\`` : String(value);
}

/** Lists `[path, field]` for every key that holds a value rather than further keys. */
function leaves(shape, prefix = '') {
  return Object.entries(shape).flatMap(([key, field]) =>
    field.shape ? leaves(field.shape, `${prefix}${key}.`) : [[prefix + key, field]],
  );
}

function table(header, rows) {
  return [header, header.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |\n`).join('');
}

export function render() {
  const undescribed = new Map(leaves(SCHEMAS));
  const ignored = [];

  const keyTable = (_, parents, lines) => {
    const rows = [];
    for (const line of lines.trimEnd().split('\n')) {
      const [, key, description] = /^([\w.]+): (.+)$/.exec(line) ?? [];
      const paths = parents
        .split(' ')
        .flatMap((parent) => (undescribed.has(`${parent}.${key}`) ? `${parent}.${key}` : []));
      if (paths.length === 0) throw new Error(`"${line}" does not describe a key of ${parents}`);
      const variants = new Set(
        paths.map((each) => `${typeOf(undescribed.get(each))} | ${defaultOf(undescribed.get(each))}`),
      );
      if (variants.size > 1) throw new Error(`${key} differs between ${parents}; describe it in separate tables`);
      for (const each of paths) undescribed.delete(each);
      const cells = [`\`${key}\``, ...variants];
      if (description.startsWith(IGNORED)) {
        const files = paths.map((each) => `\`${each.split('.')[0]}\``).join(', ');
        ignored.push([...cells, files, description.slice(IGNORED.length).trim()]);
      } else rows.push([...cells, description]);
    }
    return table(['Key', 'Type', 'Default', 'Description'], rows);
  };

  const template = readFileSync(new URL('configuration.template', import.meta.url), 'utf8');
  const page = template.replaceAll(/^@keys (.+)\n((?:.+\n)+)/gm, keyTable);
  if (undescribed.size > 0) {
    throw new Error(
      `describe these keys in scripts/docs/configuration.template: ${[...undescribed.keys()].join(', ')}`,
    );
  }
  return {
    'docs/from-files/configuration.md': page.replace('@ignored\n', () =>
      table(['Key', 'Type', 'Default', 'File', 'Note'], ignored),
    ),
  };
}

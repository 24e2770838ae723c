// The command line of `npm run release`.
import { parseArgs } from 'node:util';
import { fail } from '../pack/packing.mjs';

const USAGE = `usage: npm run release -- VERSION [--image NAME] [--repository URL] [--go-module PATH]
       npm run release -- VERSION --publish --image NAME --chart URL --npm URL --python-upload URL --python-index URL
                          [--repository URL]`;
/** Python spells a prerelease differently from npm, Cargo and Helm, so a version has no suffix. */
const VERSION = /^(?:(?:0|[1-9]\d*)\.){2}(?:0|[1-9]\d*)$/;
/** Docker would take a host without a dot or a port for an account on Docker Hub. */
const HOST = /(?=[^/]*[.:])[a-z\d][a-z\d.-]*(?::\d+)?/.source;
const SEGMENT = /(?:\/[a-z\d][a-z\d._-]*)/.source;
const HTTP_URL = { pattern: /^https?:\/\/[^\s/@]+(?:\/\S*)?$/, form: 'an HTTP or HTTPS URL without credentials' };
/**
 * No destination has a default, so nothing goes to a registry that the owner has not named.
 * The artefacts contain those with `is_built_in`, so a build without --publish takes them too.
 */
const DESTINATIONS = {
  image: {
    pattern: new RegExp(`^${HOST}${SEGMENT}+$`),
    form: 'HOST/PATH, in lower case and without a tag',
    is_built_in: true,
  },
  chart: { pattern: new RegExp(`^oci://${HOST}${SEGMENT}*$`), form: 'oci://HOST/PATH, in lower case' },
  npm: HTTP_URL,
  'python-upload': HTTP_URL,
  'python-index': HTTP_URL,
  repository: { ...HTTP_URL, is_built_in: true, is_optional: true },
  'go-module': {
    pattern: /^[a-z\d][a-z\d-]*(?:\.[a-z\d-]+)+(?:\/[\w~-]+(?:\.[\w~-]+)*)+$/,
    form: 'HOST/PATH, without a scheme or a port',
    is_built_in: true,
    is_optional: true,
  },
};

/** Returns the version, and the destinations by their flags. Ends the process with a list of all that is wrong. */
export function readArguments() {
  const { values, positionals } = parse();
  const { publish: publishes = false, ...destinations } = values;
  const [version = ''] = positionals;
  const problems = [];
  if (positionals.length !== 1 || !VERSION.test(version)) problems.push('give one version, such as 1.2.3');
  for (const [flag, { pattern, form, is_built_in, is_optional }] of Object.entries(DESTINATIONS)) {
    if (destinations[flag] === undefined) {
      if (publishes && !is_optional) problems.push(`--publish needs --${flag}`);
    } else if (!pattern.test(destinations[flag])) problems.push(`--${flag} must be ${form}`);
    else if (!publishes && !is_built_in) problems.push(`--${flag} needs --publish`);
  }
  if (`${destinations.chart}/phxqueue` === `oci://${destinations.image}`) {
    problems.push('the chart would replace the image, because Helm appends /phxqueue to --chart; choose another path');
  }
  // npm takes this flag for itself, and Docker, Helm and uv would push regardless.
  if (process.env.npm_config_dry_run === 'true') problems.push('there is no --dry-run; omit --publish instead');
  if (problems.length > 0) fail([...problems, USAGE].join('\n'));
  return { version, publishes, destinations };
}

function parse() {
  const options = Object.fromEntries(Object.keys(DESTINATIONS).map((flag) => [flag, { type: 'string' }]));
  try {
    return parseArgs({ options: { publish: { type: 'boolean' }, ...options }, allowPositionals: true });
  } catch (error) {
    return fail(`${error.message}\n${USAGE}`);
  }
}

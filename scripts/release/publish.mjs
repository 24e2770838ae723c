// Pushes a release. It asks the registries what they have, so a second run continues also after a lost reply.
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { draftFolder, fail } from '../pack/packing.mjs';
import { isOnPath } from '../tools.mjs';
import { digestOf } from './artefacts.mjs';
import { program } from './programs.mjs';

const QUERY_MS_MAX = 120_000;
/** How Docker and Helm report a missing tag or repository. A missing credential helper is "not found" too. */
const NOT_IN_OCI_REGISTRY = /: not found$|\b(?:manifest|name)[ _]unknown\b/im;
/** Whether this is a GitHub job that can prove its identity. Trusted publishing accepts that instead of a token. */
const HAS_IDENTITY = Boolean(process.env.ACTIONS_ID_TOKEN_REQUEST_URL);
const HAS_PYTHON_SECRET = Boolean(process.env.UV_PUBLISH_TOKEN || process.env.UV_PUBLISH_PASSWORD);
const NPM_NEEDS_IDENTITY = HAS_IDENTITY && !process.env.NODE_AUTH_TOKEN;

/** Ends the process if a program or a credential is missing. It contacts no destination. */
export function checkPublishers({ repository }) {
  if (!isOnPath('docker')) fail('--publish needs docker, with buildx, on the PATH');
  if (NPM_NEEDS_IDENTITY && repository === undefined) {
    fail('trusted publishing to npm needs --repository, the URL of the repository that runs this workflow');
  }
  if (!HAS_PYTHON_SECRET && !HAS_IDENTITY) {
    fail('--publish needs UV_PUBLISH_TOKEN, or UV_PUBLISH_USERNAME and UV_PUBLISH_PASSWORD, for the Python index');
  }
}

/** Checks every destination, and then pushes what they lack. Ends the process if a check or a push fails. */
export function publish(release, destinations) {
  // Only a push proves the right to write. Tags can be deleted, so they go before the versions that are final.
  const uploads = [
    imageUpload(release, destinations.image),
    chartUpload(release, destinations.chart),
    wheelUpload(release, destinations['python-upload'], destinations['python-index']),
    npmUpload(`phxqueue-client@${release.version}`, release.files.client, destinations.npm),
    npmUpload(`phxqueue@${release.version}`, release.files.server, destinations.npm),
  ];
  const problems = [];
  const pending = uploads.filter(({ title, isPublished }) => {
    try {
      if (!isPublished()) return true;
      console.error(`Already published: ${title}`);
    } catch (error) {
      problems.push(`${title}: ${error.message}`);
    }
    return false;
  });
  if (problems.length > 0) fail([...problems, 'This run has pushed nothing.'].join('\n'));
  for (const { title, dry_run } of pending) {
    if (dry_run !== undefined && !succeeds(dry_run)) fail(`${title}: the dry run failed. This run has pushed nothing.`);
  }
  for (const { title, push } of pending) {
    if (!succeeds(push)) fail(`${title}: the push failed. Fix the cause, and run the same command to continue.`);
    console.error(`Published: ${title}`);
  }
}

function imageUpload({ version, commit }, repository) {
  const name = `${repository}:${version}`;
  const labels = Object.entries({ title: 'PhxQueue', licenses: 'BSD-3-Clause', version, revision: commit });
  const build = [
    ...['docker', 'buildx', 'build', '--file', 'deploy/Dockerfile', '--platform', 'linux/amd64,linux/arm64'],
    ...labels.flatMap(([key, value]) => ['--label', `org.opencontainers.image.${key}=${value}`]),
    ...['--tag', name],
  ];
  return {
    title: `the image ${name}`,
    isPublished() {
      const inspect = ['docker', 'buildx', 'imagetools', 'inspect', name, '--format', '{{json .Image}}'];
      const configuration = query(inspect, NOT_IN_OCI_REGISTRY);
      return configuration !== null && requireSame(configuration.includes(commit));
    },
    // It needs no dry run: it is the first push, and Docker builds both platforms before it pushes.
    push: [...build, '--push', '.'],
  };
}

function chartUpload({ version, files }, url) {
  const helm = program('helm');
  return {
    title: `the chart ${url}/phxqueue`,
    isPublished() {
      const draft = draftFolder();
      const pull = [helm, 'pull', `${url}/phxqueue`, '--version', version, '--destination', draft];
      if (query(pull, NOT_IN_OCI_REGISTRY) === null) return false;
      return requireSame(digestOf(join(draft, `phxqueue-${version}.tgz`)) === digestOf(files.chart));
    },
    push: [helm, 'push', files.chart, url],
  };
}

function wheelUpload({ files }, upload_url, index_url) {
  const push = [program('uv'), 'publish', files.wheel, '--publish-url', upload_url, '--check-url', index_url];
  if (!HAS_PYTHON_SECRET) push.push('--trusted-publishing', 'always');
  // uv itself skips a file that the index has, and fails if the hashes differ. Twine can skip only on PyPI.
  return { title: `the wheel at ${upload_url}`, isPublished: () => false, dry_run: [...push, '--dry-run'], push };
}

function npmUpload(spec, file, url) {
  const npm = (...args) => ['npm', ...args, '--registry', url, '--loglevel=warn'];
  return {
    title: `${spec} at ${url}`,
    isPublished() {
      // Trusted publishing authenticates only `npm publish`.
      if (!NPM_NEEDS_IDENTITY) query(npm('whoami'));
      const hash = query(npm('view', spec, 'dist.shasum'), /\bE404\b/);
      return Boolean(hash) && requireSame(hash === digestOf(file, 'sha1'));
    },
    dry_run: npm('publish', file, '--dry-run'),
    push: npm('publish', file),
  };
}

function requireSame(is_same) {
  if (is_same) return true;
  throw new Error('this version exists with other contents; restore its commit and folder, or choose a new version');
}

/** Returns a command's output, or null if its error matches `absent`. Throws after any other failure. */
function query([command, ...args], absent) {
  const { status, stdout, stderr, error } = spawnSync(command, args, { encoding: 'utf8', timeout: QUERY_MS_MAX });
  if (status === 0) return stdout.trim();
  if (error === undefined && absent?.test(stderr)) return null;
  throw new Error(`${command} ${args[0]} failed: ${error?.message ?? stderr.trim()}`);
}

/** The command gets the terminal, because npm may ask for a one-time password. */
function succeeds([command, ...args]) {
  // GitHub passes a missing secret as an empty variable, which uv would take for a token.
  const env = { ...process.env, UV_PUBLISH_TOKEN: process.env.UV_PUBLISH_TOKEN || undefined };
  return spawnSync(command, args, { stdio: 'inherit', env }).status === 0;
}

// `npm run test:go`: the linters of all Go code, and the tests of the Go client.
import { spawnSync } from 'node:child_process';
import { basename, dirname, join } from 'node:path';
import { pathsIn, ROOT } from './parts.mjs';
import { checkResultOf, resultOf, run } from './programs.mjs';

/** This version needs Go 1.26, which an older `go` downloads. */
const STATICCHECK = 'honnef.co/go/tools/cmd/staticcheck@v0.8.2';
const FOLDERS = ['clients', 'bench', 'test'];
/** Only gofmt checks this module, because it depends on the clients of other queues. */
const HEAVY_MODULE = 'bench/clients/go_peers';

/** Resolves to a list of results, which is empty without Go. */
export async function go(env) {
  const goroot = spawnSync('go', ['env', 'GOROOT'], { encoding: 'utf8' });
  if (goroot.status !== 0) {
    console.log('skipped the Go tests: go is not on the PATH');
    return [];
  }
  const format = await run('gofmt', join(goroot.stdout.trim(), 'bin', 'gofmt'), ['-l', ...FOLDERS]);
  // gofmt also succeeds if it lists unformatted files.
  const results = [checkResultOf(format.output === '' ? format : { ...format, status: 1 })];
  for (const module of modules()) {
    const cwd = join(ROOT, module);
    results.push(checkResultOf(await run(`go vet, ${module}`, 'go', ['vet', './...'], env, cwd)));
    results.push(checkResultOf(await run(`staticcheck, ${module}`, 'go', ['run', STATICCHECK, './...'], env, cwd)));
  }
  return [...results, await testClient(env)];
}

function modules() {
  return FOLDERS.flatMap((folder) => pathsIn(join(ROOT, folder)).map((path) => `${folder}/${path}`))
    .filter((path) => basename(path) === 'go.mod')
    .map(dirname)
    .filter((module) => module !== HEAVY_MODULE);
}

async function testClient(env) {
  // Go's cache of results does not notice a changed server, and vet has already run.
  const args = ['test', '-race', '-count=1', '-vet=off', '-v', './...'];
  const outcome = await run('go test', 'go', args, env, join(ROOT, 'clients', 'go'));
  const count = (verdict) => outcome.output.split(`\n--- ${verdict}: `).length - 1;
  const output = outcome.output.replace(/^(?:=== | *--- PASS).*\n/gm, '');
  return resultOf({ ...outcome, output }, count('PASS'), count('FAIL'));
}

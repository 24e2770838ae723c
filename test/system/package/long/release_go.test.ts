/** Runs `npm run release` with `--go-module`. */
import { cpSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { trackedPaths } from '../../../support/checkout.js';
import { Run } from '../../../support/processes.js';
import { buildGoGuide } from '../../guide/go_setup.js';
import { testWith } from '../project.js';
import { FakeCheckout, VERSION } from '../release_setup.js';

const MODULE = 'code.invalid/Owner/name/clients/go/v12';
const GUIDE = 'docs/guide/go.md';

function checkoutWithGo(t: ExecutionContext): FakeCheckout {
  const checkout = new FakeCheckout(t);
  const paths = trackedPaths().filter((path) => /\.go$|\/go\.(?:mod|sum|md)$/.test(path));
  for (const path of paths) cpSync(path, join(checkout.root, path));
  checkout.commit();
  return checkout;
}

testWith(['git', 'go', 'gofmt'], 'all Go code and the guide work with the path of the owner', async (t) => {
  const checkout = checkoutWithGo(t);
  const run = async (folder: string, command: string, ...args: string[]): Promise<string> =>
    (await new Run(command, args, { cwd: join(checkout.root, folder) }).succeeded()).stdout;
  const mirror = await checkout.release([VERSION, '--go-module', 'mirror.invalid/phxqueue/v12']).succeeded();
  t.true(mirror.stderr.includes(`to the root of its repository, and push the tag v${VERSION} there`));
  const { stderr } = await checkout.release([VERSION, '--go-module', MODULE]).succeeded();
  t.true(stderr.includes(`To publish ${MODULE}, push the tag clients/go/v${VERSION}`));
  t.false(checkout.git('diff').includes('mirror.invalid'));
  t.is(await run('clients/go', 'go', 'list', '-m'), `${MODULE}\n`);
  t.is(await run('.', 'gofmt', '-l', '.'), '');
  for (const path of checkout.git('grep', '-l', MODULE, '*/go.mod').split('\n')) {
    await run(dirname(path), 'go', 'vet', './...');
  }
  t.true(checkout.read(GUIDE).includes(`go get ${MODULE}\n`));
  t.notRegex(checkout.read(GUIDE), /-replace|`replace`|no published|`phxqueue\/|-all phxqueue/);
  await buildGoGuide(t, join(checkout.root, GUIDE), checkout.root);

  checkout.commit();
  t.regex((await checkout.release([VERSION]).succeeded()).stderr, /push the tag clients\/go/);
  t.is(checkout.git('status', '--porcelain'), '');
});

testWith(['git'], 'a release invents no path, and refuses one that Go would refuse', async (t) => {
  const checkout = new FakeCheckout(t);
  for (const [version, module, message] of [
    [VERSION, `https://${MODULE}`, /--go-module must be HOST\/PATH/],
    [VERSION, 'owner/name', /--go-module must be HOST\/PATH/],
    [VERSION, 'code.invalid/name', /Go requires --go-module code.invalid\/name\/v12\n/],
    ['1.0.0', 'code.invalid/name/v1', /Go requires --go-module code.invalid\/name\n/],
  ] as const) {
    const { stderr, status } = await checkout.release([version, '--go-module', module]).ended();
    t.regex(stderr, message);
    t.is(status, 1);
  }
  t.is(checkout.git('status', '--porcelain'), '');
  t.regex((await checkout.release([VERSION]).succeeded()).stderr, /The Go module has no public path/);
  t.is(checkout.git('status', '--porcelain', 'clients/go'), '');
});

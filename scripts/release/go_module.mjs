// The path of the Go module. Go fetches a module from the repository that its path names, so only the owner can choose it.
import { existsSync, readFileSync } from 'node:fs';
import { fail, output } from '../pack/packing.mjs';

const FOLDER = 'clients/go';
const FILES = ['*.go', '*/go.mod', 'docs/guide/go.md', `${FOLDER}/*.md`];
const MAJOR_SUFFIX = /\/v\d+$/;
const IMPORT_DECLARATION = /^import (?:\([^)]*\)|.*)/gm;
const ADJACENT_IMPORTS = /(?:^\t(?:\S+ )?".*\n)+/gm;

/** The path in the client's go.mod. */
function goModulePath() {
  return /^module (\S+)/m.exec(readFileSync(`${FOLDER}/go.mod`, 'utf8'))[1];
}

/** Returns the path and the new text of each file that names another module. Ends the process if Go would refuse it. */
export function goModuleEdits(version, module = goModulePath()) {
  if (!hasHost(module)) return [];
  const major = Number.parseInt(version, 10);
  const valid = module.replace(MAJOR_SUFFIX, '') + (major >= 2 ? `/v${major}` : '');
  if (module !== valid) fail(`for the version ${version}, Go requires --go-module ${valid}`);
  const old = goModulePath();
  if (module === old) return [];
  const paths = output('git', ['ls-files', '--', ...FILES]).split('\n');
  return paths.filter(existsSync).flatMap((path) => {
    const before = readFileSync(path, 'utf8');
    let text = renameImports(before, old, module);
    if (path.endsWith('.md')) text = renameInManual(text, old, module);
    if (path.endsWith('go.mod')) text = renameDirectives(text, old, module, `v${major >= 2 ? major : 0}.0.0`);
    return text === before ? [] : [{ path, text }];
  });
}

/** Says how to publish the module, for which there is no registry. */
export function goModuleAdvice(version) {
  const module = goModulePath();
  if (!hasHost(module))
    return 'The Go module has no public path, so "go get" cannot fetch it. Set one with --go-module.';
  if (module.replace(MAJOR_SUFFIX, '').endsWith(`/${FOLDER}`)) {
    return `To publish ${module}, push the tag ${FOLDER}/v${version} on the release's commit.`;
  }
  return `To publish ${module}, copy ${FOLDER} and LICENSE to the root of its repository, and push the tag v${version} there.`;
}

function hasHost(module) {
  return module.includes('.');
}

/** It keeps the imports in gofmt's order, so that a release needs no Go. */
function renameImports(text, old, module) {
  const pathOf = (line) => line.split('"')[1];
  const byPath = (one, other) => (pathOf(one) < pathOf(other) ? -1 : 1);
  return text.replace(IMPORT_DECLARATION, (declaration) =>
    declaration
      .replace(new RegExp(`"${patternOf(old)}(?=["/])`, 'g'), `"${module}`)
      .replace(ADJACENT_IMPORTS, (lines) => lines.match(/.*\n/g).sort(byPath).join('')),
  );
}

/** The other modules of the checkout replace this one, and require it at a `placeholder` version. */
function renameDirectives(text, old, module, placeholder) {
  return text
    .replace(new RegExp(`(?<=\\s)${patternOf(old)}(?= v\\d| =>|$)`, 'gm'), module)
    .replace(new RegExp(`(?<=\\s${patternOf(module)} )v\\S+`), placeholder);
}

/** A module with a public path needs no `replace` line. */
function renameInManual(text, old, module) {
  const name = patternOf(old);
  return text
    .replace(new RegExp(`(?<=go (?:get|doc|doc -all) )${name}|${name}(?=/phxqueuetest\`)`, 'g'), module)
    .replace(/^The module has no published address[^:]*:/m, 'Add the module to your project:')
    .replace(/^go mod edit .*-replace .*/m, `go get ${module}`);
}

function patternOf(module) {
  return module.replaceAll('.', '\\.');
}

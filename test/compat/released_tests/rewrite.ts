/** Patches the tests of a release, and points them at the private modules that have moved. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** Why a test needs a patch. */
type Reason =
  /** The wrong result that the release gave, and that its test expects. */
  | { readonly wrong_result: string }
  /** A private name that the test uses, and that has changed. Such a patch leaves the expectations as they are. */
  | { readonly private_name: string; readonly is_repeated?: true };

/** Replaces one piece of a release's test. */
export type Patch = Reason & {
  /** The path of the test or of its helper in the release. */
  readonly file: string;
  /** The release's exact text, which must occur once in the file, unless `is_repeated` is set. */
  readonly outdated: string;
  readonly replacement: string;
};

/** Maps the path of a private TypeScript or Python file in the release to its present path. */
export type Moves = Readonly<Record<string, string>>;

/** The entry points are at the top of src/ts. */
const PRIVATE_FILE = /^(?:src\/ts\/.+\/.+\.ts|clients\/python\/src\/phxqueue\/(?:.+\/)?_[a-z].*\.py)$/;

/** Applies the patches and then the moves to `files`, which are the release's programs in `root`. */
export function rewrite(root: string, files: readonly string[], patches: readonly Patch[], moves: Moves): void {
  for (const { file } of patches) assert.ok(files.includes(file), `cannot patch ${file}: the release has no such test`);
  for (const [released, present] of Object.entries(moves)) {
    assert.ok(PRIVATE_FILE.test(released), `${released} is not the file of a private module`);
    assert.ok(existsSync(join(root, present)), `${released} has moved to ${present}, which does not exist`);
  }
  for (const file of files) {
    const text = readFileSync(join(root, file), 'utf8');
    const patched = patches.filter((patch) => patch.file === file).reduce(applyPatch, text);
    const moved = withPythonMoves(withTypeScriptMoves(patched, moves), moves);
    if (moved !== text) writeFileSync(join(root, file), moved);
  }
}

function applyPatch(text: string, patch: Patch): string {
  const { file, outdated, replacement } = patch;
  const at = text.indexOf(outdated);
  assert.ok(at >= 0, `cannot patch ${file}, which lacks this text: ${outdated}`);
  if ('is_repeated' in patch) return text.split(outdated).join(replacement);
  assert.ok(at === text.lastIndexOf(outdated), `cannot patch ${file}, which repeats this text: ${outdated}`);
  return text.slice(0, at) + replacement + text.slice(at + outdated.length);
}

function withTypeScriptMoves(text: string, moves: Moves): string {
  return text.replace(
    /\b(src\/ts\/[\w/]+)(\.[jt]s)\b/g,
    (path, stem: string, extension: string) => moves[`${stem}.ts`]?.replace(/\.ts$/, extension) ?? path,
  );
}

function dottedName(path: string): string {
  return path.replace(/^clients\/python\/src\/|(?:\/__init__)?\.py$/g, '').replaceAll('/', '.');
}

/** Rewrites `from PACKAGE import MODULE` within one line, and dotted names, also those in strings. */
function withPythonMoves(text: string, moves: Moves): string {
  const modules = new Map(Object.entries(moves).map(([from, to]) => [dottedName(from), dottedName(to)]));
  const presentName = (name: string): string => {
    const dot = name.lastIndexOf('.');
    return modules.get(name) ?? (dot < 0 ? name : presentName(name.slice(0, dot)) + name.slice(dot));
  };
  const presentImport = (parent: string, imported: string): string => {
    const [name, alias = name] = imported.split(' as ');
    const moved = modules.get(`${parent}.${name}`);
    return moved === undefined ? `from ${presentName(parent)} import ${imported}` : `import ${moved} as ${alias}`;
  };
  // One pass does both, because a new package may have the name of an old module.
  const pattern = /\bfrom (phxqueue[\w.]*) import (\w+(?:(?:, | as )\w+)*)|\bphxqueue(?:\.\w+)+/g;
  return text.replace(pattern, (found, parent: string | undefined, list: string) => {
    if (parent === undefined) return presentName(found);
    if (!/\b_/.test(found)) return found;
    const statements = list.split(', ').map((imported) => presentImport(parent, imported));
    return statements.join('; ');
  });
}

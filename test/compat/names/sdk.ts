/**
 * The public names of a build's package: exports with their members, event channels, return codes and protobuf
 * definitions.
 */
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import protobuf from 'protobufjs';
import { API, type Checker, SignatureKind, SymbolFlags, type Type } from 'typescript/unstable/sync';
import { CURRENT } from '../deployment.js';
import { isRecord } from '../shape.js';
import { loadProto } from '../wire.js';

/** How many levels of members are listed below an export. The limit only matters for types that refer to themselves. */
const DEPTH_MAX = 6;

/** The entry points of a build's package, such as `phxqueue/client`. */
export function entriesOf(build: string): string[] {
  const { exports }: { exports: object } = JSON.parse(readFileSync(join(build, 'package.json'), 'utf8'));
  return Object.keys(exports).flatMap((path) => (path.endsWith('.json') ? [] : `phxqueue${path.slice(1)}`));
}

/** The file that `import(entry)` loads in a build, by the `exports` of its package.json. */
function entryFile(build: string, entry: string): string {
  return createRequire(join(build, 'package.json')).resolve(entry);
}

/** Imports a module of a build that is no entry point, by its path below src/ts. */
export function importModule<T>(build: string, path: string): Promise<T> {
  return import(pathToFileURL(join(build, 'dist/src/ts', path)).href);
}

/** Imports an entry point of a build. */
export function importEntry<T>(build: string, entry: string): Promise<T> {
  return import(pathToFileURL(entryFile(build, entry)).href);
}

/** Run-time exports, the names of the event channels, and the return codes with their numbers. */
export async function runtimeNames(build: string): Promise<string[]> {
  const names: string[] = [];
  for (const entry of entriesOf(build)) {
    for (const [name, value] of Object.entries(await importEntry<object>(build, entry))) {
      names.push(`${entry}: ${name}`);
      for (const [key, member] of isRecord(value) ? Object.entries(value) : []) {
        const text = String(isRecord(member) ? member['name'] : member);
        // The text of a function or an SQL script may change.
        const is_code = typeof member === 'function' || text.includes('\n');
        names.push(`${entry}: ${name}.${key}${is_code ? '' : ` = ${text}`}`);
      }
    }
  }
  return names;
}

/** Lists what a program can reach from a type: properties, parameters, results and the members of string unions. */
class TypeWalk {
  readonly names: string[] = [];
  readonly #checker: Checker;
  readonly #listed: ReadonlySet<string>;

  /** `listed`: the types that have their own entries, and so are not repeated wherever they are used. */
  constructor(checker: Checker, listed: ReadonlySet<string>) {
    this.#checker = checker;
    this.#listed = listed;
  }

  walk(type: Type | undefined, path: string, depth = 0): void {
    if (type === undefined || depth > DEPTH_MAX) return;
    const checker = this.#checker;
    if (depth > 0 && this.#listed.has(type.getAliasSymbol()?.name ?? '')) return;
    if (type.isStringLiteralType()) this.names.push(`${path} = '${type.value}'`);
    if (type.isUnionType() || type.isIntersectionType()) {
      for (const member of type.getTypes()) this.walk(member, path, depth);
    }
    if (!type.isObjectType()) return;
    // The arguments of Promise, Array and EventChannel.
    for (const argument of type.isTypeReference() ? checker.getTypeArguments(type) : [])
      this.walk(argument, path, depth + 1);
    const symbol = type.getSymbol();
    const is_class = ((symbol?.flags ?? 0) & SymbolFlags.Class) !== 0;
    // A class that is not exported is internal, even where a constructor takes one.
    if (depth > 0 && (is_class || this.#listed.has(symbol?.name ?? ''))) return;
    for (const property of checker.getPropertiesOfType(type)) {
      const is_own = property.declarations.some((declaration) => !declaration.path.includes('/node_modules/'));
      if (!is_own || property.name.includes('#')) continue;
      // The compiler's name for a symbol key ends with a number that differs between runs.
      const member = `${path}.${property.name.replace(/@\d+$/, '')}`;
      this.names.push(member);
      this.walk(checker.getTypeOfSymbol(property), member, depth + 1);
    }
    for (const kind of [SignatureKind.Call, SignatureKind.Construct]) {
      for (const signature of checker.getSignaturesOfType(type, kind)) {
        for (const [index, parameter] of signature.getParameters().entries()) {
          this.names.push(`${path}(${index})`);
          this.walk(checker.getTypeOfSymbol(parameter), `${path}(${index})`, depth + 1);
        }
        this.walk(checker.getReturnTypeOfSignature(signature), `${path}()`, depth + 1);
      }
    }
  }
}

/** Lists the names in type declarations. It takes a release's own list if the result is to be compared with that. */
export type ListTypes = (released?: readonly string[]) => string[];

/**
 * Compiles a build's type declarations once, and passes `use` a function that lists their names, such as
 * `phxqueue: type LockClient.watch(1).interval_ms`, where `(1)` is the second parameter and `()` a result. Given a
 * release's list, it treats just the types in that list as having their own entries, so that exporting another type
 * does not change the paths of existing names.
 */
export async function withDeclarations<T>(build: string, use: (list: ListTypes) => T): Promise<T> {
  const entries = entriesOf(build);
  const values = new Set(await runtimeNames(build));
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-compat-'));
  const api = new API({ cwd: folder });
  try {
    const files = entries.map((entry) => entryFile(build, entry).replace(/\.js$/, '.d.ts'));
    const typeRoots = [join(CURRENT, 'node_modules', '@types')];
    const compilerOptions = { module: 'nodenext', target: 'es2022', strict: true, types: ['node'], typeRoots };
    const config = join(folder, 'tsconfig.json');
    writeFileSync(config, JSON.stringify({ compilerOptions, files }));
    const [project] = api.updateSnapshot({ openProjects: [config] }).getProjects();
    if (project === undefined) throw new Error('the compiler opened no project');
    const { checker, program } = project;
    const exported = files.flatMap((file, index) => {
      const source = program.getSourceFile(file);
      const module = source === undefined ? undefined : checker.getSymbolAtLocation(source);
      if (module === undefined) throw new Error(`${file} is not a module`);
      return checker.getExportsOfModule(module).map((symbol) => ({ entry: entries[index], symbol }));
    });
    return use((released) => {
      const listed = released?.flatMap((name) => /: type (\w+)$/.exec(name)?.[1] ?? []);
      const types = new TypeWalk(checker, new Set(listed ?? exported.map(({ symbol }) => symbol.name)));
      const wanted = released === undefined ? null : new Set(released);
      for (const { entry, symbol } of exported) {
        const target = (symbol.flags & SymbolFlags.Alias) === 0 ? symbol : checker.getAliasedSymbol(symbol);
        const add = (kind: string, type: Type | undefined): void => {
          const path = `${entry}: ${kind} ${symbol.name}`;
          if (wanted?.has(path) === false) return;
          types.names.push(path);
          types.walk(type, path);
        };
        if ((target.flags & SymbolFlags.Type) !== 0) add('type', checker.getDeclaredTypeOfSymbol(target));
        // `export type` of a class exports no constructor.
        if (values.has(`${entry}: ${symbol.name}`)) add('value', checker.getTypeOfSymbol(target));
      }
      return types.names;
    });
  } finally {
    api.close();
    rmSync(folder, { recursive: true });
  }
}

/** RPC methods, enum values, and the fields of all messages with their numbers and types. */
export function protoNames(build: string): string[] {
  const files = readdirSync(join(build, 'proto'), { recursive: true, encoding: 'utf8' });
  const names: string[] = [];
  const visit = (node: protobuf.ReflectionObject): void => {
    for (const { fullName, requestType, responseType } of node instanceof protobuf.Service ? node.methodsArray : []) {
      names.push(`rpc ${fullName.slice(1)}(${requestType}): ${responseType}`);
    }
    for (const { fullName, id, type, repeated } of node instanceof protobuf.Type ? node.fieldsArray : []) {
      // Strings and bytes are the same on the wire.
      names.push(`${fullName.slice(1)} = ${id}: ${type === 'string' ? 'bytes' : type}${repeated ? '[]' : ''}`);
    }
    for (const [name, id] of node instanceof protobuf.Enum ? Object.entries(node.values) : []) {
      names.push(`enum ${node.fullName.slice(1)}.${name} = ${id}`);
    }
    for (const child of node instanceof protobuf.Namespace ? node.nestedArray : []) visit(child);
  };
  visit(
    loadProto(
      build,
      files.filter((file) => file.endsWith('.proto')),
    ),
  );
  return names.filter((name) => !/^(?:enum )?google\./.test(name));
}

/** Generates clients from an OpenAPI document, and compiles them unchanged. Maven and Go download the generators. */
import { copyFileSync, cpSync, mkdirSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { Run } from '../../../support/processes.js';

const SOURCES = 'test/system/clients/openapi';
const OAPI_CODEGEN = 'github.com/oapi-codegen/oapi-codegen/v2/cmd/oapi-codegen@v2.9.0';
const GO_RUNTIME = 'github.com/oapi-codegen/runtime@v1.10.1';
/** These JVMs end too soon to gain from the optimizing compiler. */
const JVM_FLAGS = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC'];

/** A program with its first arguments. */
export type Command = readonly [program: string, ...args: string[]];

/** Builds examples/java and Check.java in the folder `cwd`. The command still needs the name of a class. */
export async function buildJava(cwd: string, document_url: string): Promise<Command> {
  for (const name of ['pom.xml', 'src']) cpSync(join('examples/java', name), join(cwd, name), { recursive: true });
  copyFileSync(join(SOURCES, 'Check.java'), join(cwd, 'src/main/java/Check.java'));
  const env = { MAVEN_OPTS: [process.env['MAVEN_OPTS'] ?? '', ...JVM_FLAGS].join(' ') };
  await new Run('mvn', ['-B', '-q', 'compile', `-Dopenapi=${document_url}`], { cwd, env }).succeeded();
  const class_path = ['classes', 'dependency/*'].map((name) => join(cwd, 'target', name)).join(delimiter);
  return ['java', ...JVM_FLAGS, '-cp', class_path];
}

/** Builds check.go in the folder `cwd`. */
export async function buildGo(cwd: string, document_url: string): Promise<Command> {
  const go = (...args: string[]) => new Run('go', args, { cwd }).succeeded();
  mkdirSync(join(cwd, 'phxqueue'));
  copyFileSync(join(SOURCES, 'check.go'), join(cwd, 'check.go'));
  await go('mod', 'init', 'check');
  await go('run', OAPI_CODEGEN, '-generate=types,client', '-package=phxqueue', '-o=phxqueue/client.go', document_url);
  await go('get', GO_RUNTIME);
  await go('build');
  return [join(cwd, 'check')];
}

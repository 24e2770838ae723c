/** Runs the single node of a packed chart as a plain process, without Kubernetes. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { parseAllDocuments } from 'yaml';
import { Run } from '../../support/processes.js';
import { newFolder, tool } from './project.js';

/** A running node, with the options of `connect` that its generated Secrets give. */
export interface ChartNode {
  readonly image: string;
  readonly url: string;
  readonly options: object;
}

/** Renders the chart outside the checkout, and runs its pod with the `phxqueue` in the folder `programs`. */
export async function startChartNode(t: ExecutionContext, chart: string, programs: string): Promise<ChartNode> {
  const cwd = newFolder(t, 'chart');
  const flags = ['--kube-version', '1.34.0', '--set', 'replicas=1'];
  const helm = new Run(join(await tool('helm'), 'bin/helm'), ['template', 'phxqueue', chart, ...flags], { cwd });
  const rendered = (await helm.succeeded()).stdout.replaceAll('/etc/', `${cwd}/`);
  const objects = parseAllDocuments(rendered).map((document) => document.toJS());
  const find = (kind: string, name: string) => objects.find((it) => it?.kind === kind && it.metadata.name === name);
  const secret = (name: string, key: string): string => atob(find('Secret', name).data[key]);
  for (const volume of ['authority', 'phxqueue']) mkdirSync(join(cwd, volume));
  for (const file of ['ca.crt', 'ca.key']) {
    writeFileSync(join(cwd, 'authority', file), secret('phxqueue-ca-key', file), { mode: 0o600 });
  }

  const pod = find('StatefulSet', 'phxqueue').spec.template.spec;
  const env: NodeJS.ProcessEnv = { PATH: programs + delimiter + process.env['PATH'], PHXQUEUE_LISTEN: '127.0.0.1:0' };
  const [[setup], [server]] = [pod.initContainers, pod.containers];
  for (const { name, value = 'phxqueue-0', valueFrom } of [...setup.env, ...server.env]) {
    const reference = valueFrom?.secretKeyRef;
    env[name] = reference === undefined ? value : secret(reference.name, reference.key);
  }
  await new Run(setup.command[0], setup.command.slice(1), { cwd, env }).succeeded();
  // On the image's address, the server requires keys without this flag.
  const node = new Run('phxqueue', [...server.args, '--require-keys'], { cwd, env });
  t.teardown(async () => {
    node.child.kill('SIGKILL');
    await node.ended();
  });
  await node.prints('"msg":"ready"');
  const { url } = JSON.parse(/^.*"msg":"ready".*$/m.exec(node.stdout)?.[0] ?? '');
  const tls = { ca: secret('phxqueue-ca', 'ca.crt'), servername: 'phxqueue' };
  return { image: server.image, url, options: { apiKey: secret('phxqueue-admin', 'key'), tls } };
}

/** Installs the chart and the plain manifest on a real control plane, under the restricted pod security standard. */
// This file needs the shipped programs, because it runs them as a deployment does.
import { X509Certificate } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { Agent, request } from 'undici';
import { parseAllDocuments } from 'yaml';
import { freePorts } from '../../../../harness/free_ports.js';
import { unitOf } from '../../../../src/ts/common/net/credentials.js';
import { like } from '../../../support/like.js';
import type { Run } from '../../../support/processes.js';
import { assertEventually, until } from '../../../support/waiting.js';
import { INSTALL_MS_MAX } from '../../package/project.js';
import { ControlPlane, POLL_MS } from '../control_plane.js';
import { shell, testWith } from '../fixture.js';
import { Kubelet, type Pod } from '../kubelet.js';

const CHART = 'deploy/helm/phxqueue';
const MANIFEST = 'deploy/kubernetes/phxqueue.yaml';
const PODS = ['phxqueue-0', 'phxqueue-1', 'phxqueue-2'];
const TEST_MS_MAX = 600_000;

interface Namespace {
  readonly kubelet: Kubelet;
  /** Starts helm, kubectl or rollout.sh in the namespace. */
  readonly run: (command: string, env?: NodeJS.ProcessEnv) => Run;
  /** Like `run`, but resolves to the output, and rejects if the command fails. */
  readonly output: (command: string) => Promise<string>;
}

let plane: ControlPlane | undefined;
let namespaces = 0;
test.after.always(() => plane?.close());

/** Declares a test with a namespace of its own. */
function kubernetesTest(title: string, body: (t: ExecutionContext, namespace: Namespace) => Promise<void>): void {
  testWith('test "$(uname)" = Linux && command -v micromamba', title, async (t) => {
    if (plane === undefined) {
      t.timeout(INSTALL_MS_MAX);
      plane = new ControlPlane();
      await plane.start();
    }
    t.timeout(TEST_MS_MAX);
    const started = plane;
    const name = `test-${++namespaces}`;
    const labels = { 'pod-security.kubernetes.io/enforce': 'restricted' };
    await started.call('POST', '/api/v1/namespaces', { metadata: { name, labels } });
    const run: Namespace['run'] = (command, env) => started.run(`${command} --namespace ${name}`, env);
    const output = async (command: string): Promise<string> => (await run(command).succeeded()).stdout;
    await body(t, { kubelet: new Kubelet(t, started, name), run, output });
  });
}

const objectsIn = (text: string) => parseAllDocuments(text).map((document) => document.toJS());

/** The names of the pods that have been replaced since `before`. */
async function replacedSince(kubelet: Kubelet, before: readonly Pod[]): Promise<string[]> {
  const pods = await kubelet.pods(before.length);
  return pods.flatMap(({ metadata }, at) => (metadata.uid === before[at]?.metadata.uid ? [] : [metadata.name]));
}

/** Starts the pods as real nodes, and returns clients that use only the release's Secrets. */
async function startNodes(t: ExecutionContext, kubelet: Kubelet, name: string, count: number) {
  const pods = await kubelet.pods(count);
  const ports = await freePorts(2 * count);
  const address = (at: number): string => `127.0.0.1:${ports[at]}`;
  const hostOf = ({ metadata }: Pod): string => `${metadata.name}.${name}-peers`;
  kubelet.addresses[`${name}:7400`] = address(0);
  for (const [at, pod] of pods.entries()) kubelet.addresses[`${hostOf(pod)}:7401`] = address(count + at);
  const starts = pods.map(async (pod, at) => {
    const node = await kubelet.start(pod, { '0.0.0.0:7400': address(at), '0.0.0.0:7401': address(count + at) });
    const tls = join(kubelet.folder, `${pod.metadata.uid}-tls`);
    t.deepEqual(readdirSync(tls), ['ca.crt', 'tls.crt', 'tls.key']);
    t.truthy(new X509Certificate(readFileSync(join(tls, 'tls.crt'))).checkHost(hostOf(pod)));
    await node.prints('"msg":"ready"');
    await kubelet.report(pod.metadata.name, 'available');
    return node;
  });
  const nodes = await Promise.all(starts);

  const { 'ca.crt': ca = '', ...others } = await kubelet.secret(`${name}-ca`);
  t.deepEqual(others, {});
  const PHXQUEUE_CA_FILE = join(kubelet.folder, 'ca.crt');
  writeFileSync(PHXQUEUE_CA_FILE, ca);
  const env = { PHXQUEUE_CA_FILE, PHXQUEUE_API_KEY: (await kubelet.secret(`${name}-admin`))['key'] };
  const dispatcher = new Agent({ connect: { ca, servername: name } });
  t.teardown(() => dispatcher.destroy());
  async function cli(script: string, at = 0): Promise<string> {
    return (await shell(script, { env: { PHXQUEUE_URL: `https://${address(at)}`, ...env } })).stdout;
  }
  async function get(path: string, key?: string): Promise<{ status: number; text: string }> {
    const headers = key === undefined ? {} : { authorization: `Bearer ${key}` };
    const { statusCode, body } = await request(`https://${address(0)}${path}`, { dispatcher, headers });
    return { status: statusCode, text: await body.text() };
  }
  return { nodes, cli, get };
}

kubernetesTest('the plain manifest is what the chart renders', async (t, { output }) => {
  await output(`helm lint --strict ${CHART}`);
  t.is(await output('sh deploy/helm/render.sh'), readFileSync(MANIFEST, 'utf8'));
});

kubernetesTest('the chart refuses wrong values', async (t, { output }) => {
  const cases = {
    'replicas=2': /replicas/,
    'replicaCount=3': /replicaCount/,
    'backup.enabled=true': /set backup\.existingClaim/,
    'tls.existingSecret=own,tls.certManager.enabled=true': /either/,
  };
  for (const [values, message] of Object.entries(cases)) {
    const error = await t.throwsAsync(output(`helm template phxqueue ${CHART} --set ${values}`));
    t.regex(error?.message.split('Error:')[1] ?? '', message);
  }
});

kubernetesTest('with cert-manager and existing keys, the chart generates no Secret', async (t, { output }) => {
  const command = `helm template phxqueue ${CHART} --set tls.certManager.enabled=true,tls.extraHosts={queue.example.com}
    --set adminKey.existingSecret=boss,monitoring.enabled=true,monitoring.existingSecret=watcher`;
  const objects = objectsIn(await output(command));
  const specOf = (kind: string) => objects.find((each) => each.kind === kind && each.metadata.name === 'phxqueue').spec;
  t.false(objects.some(({ kind }) => kind === 'Secret'));
  const { secretName, subject, dnsNames } = specOf('Certificate');
  t.deepEqual(subject.organizationalUnits, [unitOf('node')]);
  for (const host of ['phxqueue', 'phxqueue-2.phxqueue-peers', 'queue.example.com']) t.true(dnsNames.includes(host));
  like(t, specOf('StatefulSet').template.spec, { volumes: [{ secret: { secretName } }] });
  like(t, specOf('ServiceMonitor').endpoints[0], {
    authorization: { credentials: { name: 'watcher' } },
    tlsConfig: { ca: { secret: { name: secretName } } },
  });
  t.deepEqual([specOf('PrometheusRule')], objectsIn(readFileSync('deploy/prometheus/alerts.yml', 'utf8')));
  t.notRegex(await output(`${command},tls.certManager.issuerRef.name=own`), /kind: Issuer/);
});

kubernetesTest('one installation gives three secured nodes, a key for Prometheus and backups', async (t, namespace) => {
  const { kubelet, run, output } = namespace;
  const install = run(`helm install phxqueue ${CHART} --wait --set networkPolicy.enabled=true
    --set monitoring.enabled=true,monitoring.serviceMonitor=false,monitoring.alerts=false
    --set backup.enabled=true,backup.existingClaim=backups,backup.keep=2`);
  const { cli, get } = await startNodes(t, kubelet, 'phxqueue', 3);
  await kubelet.runJob('phxqueue-monitor-key');
  await install.succeeded();
  await cli('phxqueue queue create payments; for key in a a b c; do phxqueue send payments hello --key $key; done');
  t.regex(await cli('phxqueue receive payments --wait 60s', 2), /hello/);
  const { key } = await kubelet.secret('phxqueue-monitor');
  t.is((await get('/metrics')).status, 401);
  t.is((await get('/metrics', key)).status, 200);
  t.is((await get('/v1/keys', key)).status, 403);

  const keda_key = (await cli('phxqueue key create keda --monitor payments')).trim();
  const [, { spec }] = objectsIn(readFileSync('deploy/keda/workers.yaml', 'utf8'));
  const counts: Record<string, number> = {};
  for (const { name, metadata } of spec.triggers) {
    counts[name] = JSON.parse((await get(new URL(metadata.url).pathname, keda_key)).text)[metadata.valueLocation];
  }
  t.is(spec.advanced.scalingModifiers.formula, Object.keys(counts).join(' + '));
  t.is(Number(counts['deliverable']) + Number(counts['in_flight']), 3);

  const backups = join(kubelet.folder, 'backups/phxqueue');
  await shell(`mkdir -p ${backups}; cd ${backups}; touch 19990101T000000Z.backup 20000101T000000Z.backup a.unverified`);
  await output('kubectl create job now --from cronjob/phxqueue-backup');
  await kubelet.runJob('now');
  t.regex(readdirSync(backups).join(), /^20000101T000000Z\.backup,\w+\.backup$/);

  // An upgrade that changes nothing replaces neither a pod nor the key.
  const before = await kubelet.pods(3);
  const upgrade = run(`helm upgrade phxqueue ${CHART} --wait`);
  for (const job of ['rollout', 'monitor-key']) await kubelet.runJob(`phxqueue-${job}`);
  await upgrade.succeeded();
  t.deepEqual(await replacedSince(kubelet, before), []);
  t.deepEqual((await kubelet.secret('phxqueue-monitor'))['key'], key);
});

kubernetesTest('a single node keeps its data through an upgrade', async (t, { kubelet, run, output }) => {
  await output(`helm install shop ${CHART} --set replicas=1,spread.machines=preferred,spread.zones=required`);
  const { nodes, cli } = await startNodes(t, kubelet, 'shop-phxqueue', 1);
  await cli('phxqueue queue create orders; phxqueue send orders hello');
  const upgrade = run(`helm upgrade shop ${CHART} --wait --reuse-values --set extraArgs={--memory,1Gi}`);
  const hook = await kubelet.startJob('shop-phxqueue-rollout');
  await hook.run.prints('Replacing shop-phxqueue-0');
  nodes[0]?.child.kill('SIGTERM');
  await nodes[0]?.succeeded();
  const upgraded = await startNodes(t, kubelet, 'shop-phxqueue', 1);
  await hook.finish();
  await upgrade.succeeded();
  t.regex(await upgraded.cli('phxqueue receive orders --wait 60s'), /hello/);
});

kubernetesTest('an upgrade replaces one pod at a time, and none while another is unready', async (t, namespace) => {
  const { kubelet, run, output } = namespace;
  await output(`helm install phxqueue ${CHART} --wait --set minReadySeconds=3600`);
  const before = await kubelet.pods(3);
  for (const pod of PODS) await kubelet.report(pod, 'available');
  const upgrade = run(
    `helm upgrade phxqueue ${CHART} --wait --timeout 10m --reset-then-reuse-values --set image.tag=next`,
  );
  const hook = await kubelet.startJob('phxqueue-rollout');
  let read = 0;
  /** Waits until the hook has seen a state and decided to wait, and checks how many pods it has replaced. */
  async function waitsAt(available: number, unready: string, replaced: number): Promise<void> {
    const line = `${available} of 3 pods available. Unready: ${unready}.`;
    await until(`the hook prints "${line}"`, () => hook.run.stdout.includes(line, read), POLL_MS);
    read = hook.run.stdout.length;
    t.deepEqual(await replacedSince(kubelet, before), PODS.slice(0, replaced));
    t.is(upgrade.child.exitCode, null);
  }
  await waitsAt(2, 'phxqueue-0', 1);
  // The disruption budget would allow an eviction in each of the next two states.
  await kubelet.report('phxqueue-2', 'unready');
  await waitsAt(1, 'phxqueue-0, phxqueue-2', 1);
  await kubelet.report('phxqueue-2', 'available');
  await kubelet.report('phxqueue-0', 'ready');
  await waitsAt(2, 'none', 1);
  for (const at of [1, 2]) {
    await kubelet.report(`phxqueue-${at - 1}`, 'available');
    await waitsAt(2, `phxqueue-${at}`, at + 1);
  }
  await kubelet.report('phxqueue-2', 'available');
  await hook.finish();
  await upgrade.succeeded();

  // A rollback repairs two broken pods before it touches the ready one.
  const upgraded = await kubelet.pods(3);
  for (const pod of PODS.slice(1)) await kubelet.report(pod, 'unready');
  const rollback = run('helm rollback phxqueue --wait');
  const repair = await kubelet.startJob('phxqueue-rollout');
  await repair.run.prints('Replacing phxqueue-2.\nWaiting');
  t.deepEqual(await replacedSince(kubelet, upgraded), PODS.slice(1));
  for (const pod of PODS.slice(1)) await kubelet.report(pod, 'available');
  await assertEventually(t, () => replacedSince(kubelet, upgraded), PODS);
  await kubelet.report('phxqueue-0', 'available');
  await repair.finish();
  await rollback.succeeded();
});

kubernetesTest('a repeated upgrade moves no further pod to a revision that keeps crashing', async (t, namespace) => {
  const { kubelet, run, output } = namespace;
  await output(`helm install phxqueue ${CHART}`);
  const before = await kubelet.pods(3);
  await output(`helm upgrade phxqueue ${CHART} --no-hooks --set image.tag=bad`);
  await output('kubectl wait statefulset/phxqueue --for jsonpath={.status.observedGeneration}=2 --timeout 2m');
  await output('kubectl delete pod phxqueue-0');
  await assertEventually(t, () => replacedSince(kubelet, before), ['phxqueue-0']);
  const status = {
    containerStatuses: [{ name: 'phxqueue', restartCount: 3, ready: false, image: 'bad', imageID: '' }],
  };
  await output(`kubectl patch pod phxqueue-0 --subresource status -p ${JSON.stringify({ status })}`);
  const upgrade = run(`helm upgrade phxqueue ${CHART} --wait --set image.tag=bad`);
  t.teardown(() => void upgrade.child.kill('SIGKILL'));
  await (await kubelet.startJob('phxqueue-rollout')).run.prints('Waiting with 0 of 3 pods available');
  t.deepEqual(await replacedSince(kubelet, before), ['phxqueue-0']);
});

kubernetesTest(
  'the Secrets and the count of nodes outlive upgrades and the release',
  async (t, { kubelet, output }) => {
    const secrets = () => Promise.all(['admin', 'ca', 'ca-key'].map((name) => kubelet.secret(`phxqueue-${name}`)));
    const apply = (count: number) =>
      output(`helm upgrade --install phxqueue ${CHART} --no-hooks --set replicas=${count}`);
    await apply(3);
    await kubelet.pods(3);
    const generated = await secrets();
    for (const count of [1, 5]) await t.throwsAsync(apply(count), { message: /replicas must stay 3/ });
    await apply(3);
    t.deepEqual(await secrets(), generated);
    await output('helm uninstall phxqueue');
    await t.throwsAsync(apply(1), { message: /replicas must stay 3/ });
    await apply(3);
    t.deepEqual(await secrets(), generated);
    await output('kubectl delete secret phxqueue-ca-key');
    await t.throwsAsync(apply(3), { message: /restore that Secret/ });
    await output('helm uninstall phxqueue');
    await output('kubectl delete secret phxqueue-admin');
    await t.throwsAsync(apply(3), { message: /data-phxqueue-0 exists/ });
  },
);

for (const version of ['0.5.0', '0.6.0']) {
  kubernetesTest(
    `the manifest applies over that of ${version}, and rollout.sh obeys minReadySeconds`,
    async (t, namespace) => {
      const { kubelet, run, output } = namespace;
      const ids = () => output('kubectl get statefulset,service,pdb,pvc -o jsonpath={..metadata.uid}');
      const rollOut = (ROLLOUT_ROUNDS: string) =>
        run('sh deploy/kubernetes/rollout.sh', { ROLLOUT_ROUNDS, ROLLOUT_PAUSE_S: '1' });
      await output(`kubectl apply -f test/fixtures/release_${version.replaceAll('.', '_')}/kubernetes.yaml`);
      const before = await kubelet.pods(3);
      for (const pod of PODS) await kubelet.report(pod, 'available');
      const old_ids = await ids();
      await output(`kubectl apply -f ${MANIFEST}`);
      // The manifest may still equal the released one, which would leave no pod to replace.
      await output('kubectl set env statefulset/phxqueue REVISION=new');
      await output('kubectl patch statefulset phxqueue -p {"spec":{"minReadySeconds":3600}}');
      const rollout = rollOut('600');
      await assertEventually(t, () => replacedSince(kubelet, before), ['phxqueue-0']);
      await kubelet.report('phxqueue-0', 'ready');
      await output('kubectl wait pdb/phxqueue --for jsonpath={.status.disruptionsAllowed}=1 --timeout 2m');
      t.regex((await rollOut('1').ended()).stdout, /phxqueue-1 waits/);
      for (const [at, pod] of PODS.entries()) {
        await assertEventually(t, () => replacedSince(kubelet, before), PODS.slice(0, at + 1));
        await kubelet.report(pod, 'available');
      }
      await rollout.succeeded();
      t.is(await ids(), old_ids);
      const volumesOf = (pods: Pod[]) => pods.map(({ spec }) => [spec.volumes, spec.containers[0].volumeMounts]);
      t.deepEqual(volumesOf(await kubelet.pods(3)), volumesOf(before));
    },
  );
}

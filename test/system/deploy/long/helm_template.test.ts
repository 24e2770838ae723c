/** Applies the output of `helm template` to a real control plane, as Argo CD and `kubectl apply` do. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { parseAllDocuments } from 'yaml';
import { extractRelease } from '../../../compat/release_build.js';
import { like } from '../../../support/like.js';
import { assertEventually } from '../../../support/waiting.js';
import { CHART, kubernetesTest, type Namespace, objectsIn, PODS, replacedSince } from '../chart_setup.js';

const OWN_SECRETS = '--set adminKey.existingSecret=admin,tls.existingSecret=tls,monitoring.existingSecret=monitor';
const MONITORING = '--set monitoring.enabled=true,monitoring.serviceMonitor=false,monitoring.alerts=false';

/** Applies what `helm template` renders for these arguments. Returns the name of the rollout Job if it is new. */
async function apply({ kubelet, output }: Namespace, args: string): Promise<string> {
  const file = join(kubelet.folder, 'rendered.yaml');
  writeFileSync(file, await output(`helm template ${args} ${MONITORING}`));
  return /job\.batch\/(\S+-rollout\S*) created/.exec(await output(`kubectl apply -f ${file}`))?.[1] ?? '';
}

/** Waits until an object's deletion begins, and completes it in place of the kubelet or the garbage collector. */
async function finishDeletion({ output }: Namespace, object: string): Promise<void> {
  await output(`kubectl wait ${object} --for jsonpath={.metadata.deletionTimestamp} --timeout 3m`);
  await output(`kubectl patch ${object} --type merge -p {"metadata":{"finalizers":null}}`);
}

kubernetesTest('Argo CD gets both hooks in the phase and wave of the StatefulSet', async (t, { output }) => {
  const objects = objectsIn(await output(`helm template phxqueue ${CHART} ${MONITORING}`));
  const job = { metadata: { annotations: { 'argocd.argoproj.io/hook': 'Sync', 'argocd.argoproj.io/sync-wave': '0' } } };
  const jobs = objects.filter(({ kind }) => kind === 'Job');
  like(t, jobs, [job, job]);
});

const WITH_BUCKET = [
  'restore.from=s3://backups/a,backup.recipients={age1a}',
  'backup.follow.enabled=true,backup.follow.destination=s3://backups/a',
].join();

/** Resolves to the pods of the follower and of the nodes. */
async function podsOf({ output }: Namespace, values: string) {
  const text = await output(`helm template phxqueue ${CHART} ${OWN_SECRETS} --set ${WITH_BUCKET},${values}`);
  const objects = parseAllDocuments(text).map((document) => document.toJS());
  return ['Deployment', 'StatefulSet'].map((kind) => objects.find((each) => each?.kind === kind).spec.template.spec);
}

kubernetesTest('the nodes have a ServiceAccount only while they restore from a bucket', async (t, namespace) => {
  for (const [values, accounts] of [
    ['backup.follow.serviceAccountName=', [undefined, undefined]],
    ['backup.follow.serviceAccountName=writer', ['writer', 'writer']],
    ['backup.follow.serviceAccountName=writer,restore.serviceAccountName=reader', ['writer', 'reader']],
    ['backup.follow.serviceAccountName=writer,restore.existingSecret=bucket', ['writer', undefined]],
    ['backup.follow.serviceAccountName=writer,restore.from=', ['writer', undefined]],
  ] as const) {
    const pods = await podsOf(namespace, values);
    t.deepEqual(
      pods.map(({ serviceAccountName }) => serviceAccountName),
      [...accounts],
    );
  }
});

kubernetesTest('the follower, the restore and the nodes trust a private CA', async (t, namespace) => {
  const [follower, node] = await podsOf(namespace, 'extraCa.existingConfigMap=company,extraCa.key=root.pem');
  const has = (list: unknown[], entry: unknown): void =>
    void t.true(list.some((each) => isDeepStrictEqual(each, entry)));
  for (const { volumes } of [follower, node])
    has(volumes, { name: 'extra-ca', configMap: { name: 'company', items: [{ key: 'root.pem', path: 'ca.crt' }] } });
  for (const { env, volumeMounts } of [...follower.containers, ...node.initContainers, ...node.containers]) {
    has(env, { name: 'NODE_EXTRA_CA_CERTS', value: '/etc/extra-ca/ca.crt' });
    has(volumeMounts, { name: 'extra-ca', mountPath: '/etc/extra-ca', readOnly: true });
  }
  t.notRegex(JSON.stringify(await podsOf(namespace, 'extraCa=null')), /extra-ca/);
});

kubernetesTest('a second rendering overwrites no generated Secret', async (t, namespace) => {
  const longest_name = 'phxqueue'.padEnd(45, 'x');
  const secrets = () => namespace.output('kubectl get secrets -o jsonpath={..data}');
  await apply(namespace, `${longest_name} ${CHART}`);
  const generated = await secrets();
  await t.throwsAsync(apply(namespace, `${longest_name} ${CHART}`), { message: /immutable/ });
  t.is(await secrets(), generated);
});

kubernetesTest('each change that kubectl applies over the chart of 0.8.0 replaces the pods', async (t, namespace) => {
  const { kubelet, output } = namespace;
  const set = (values: string) => apply(namespace, `phxqueue ${CHART} ${OWN_SECRETS} --set ${values}`);
  await extractRelease('0.8.0', kubelet.folder);
  const first_job = await apply(namespace, `phxqueue ${join(kubelet.folder, CHART)} ${OWN_SECRETS}`);
  const jobs: string[] = [];
  for (const values of ['resources.limits.memory=3Gi', 'image.tag=next']) {
    const before = await kubelet.pods(3);
    for (const pod of PODS) await kubelet.report(pod, pod === PODS[0] ? 'unready' : 'available');
    // A real pod takes seconds to stop. If it vanishes at once, the budget may count its successor as evicted.
    await output(`kubectl patch pod ${PODS.join(' ')} -p {"metadata":{"finalizers":["example.com/stopping"]}}`);
    const job = await set(values);
    t.not(job, '');
    t.is(await set(values), '');
    jobs.push(job);
    // The Job of an earlier change may still run beside this one.
    const [hook] = await Promise.all([kubelet.startJob(job), kubelet.startJob(first_job)]);
    for (const [at, pod] of PODS.entries()) {
      await finishDeletion(namespace, `pod/${pod}`);
      await assertEventually(t, () => replacedSince(kubelet, before), PODS.slice(0, at + 1));
      await kubelet.report(pod, 'available');
    }
    await hook.finish();
  }
  // A finished Job expires, so a return to its values runs it again.
  await finishDeletion(namespace, `job/${jobs[0]}`);
  t.is(await set('resources.limits.memory=3Gi'), jobs[0] ?? '');
});

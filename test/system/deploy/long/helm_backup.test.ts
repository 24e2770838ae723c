/** The chart's values for backups, and backups on a claim. ../lab/kubernetes restores from a bucket, and recovers. */
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { freePorts } from '../../../../harness/free_ports.js';
import { extractRelease } from '../../../compat/release_build.js';
import { like } from '../../../support/like.js';
import type { Run } from '../../../support/processes.js';
import { until } from '../../../support/waiting.js';
import { CHART, kubernetesTest, type Namespace, objectsIn, startNodes } from '../chart_setup.js';
import { POLL_MS } from '../control_plane.js';
import type { Pod } from '../kubelet.js';

const FOLLOWER = 'app.kubernetes.io/name=phxqueue.backup-follower';
const TO_BUCKET = 'backup.follow.enabled=true,backup.follow.destination=s3://backups/a,backup.recipients={age1a}';
const TO_CLAIM = 'backup.follow.enabled=true,backup.follow.destination=shop/continuous,backup.existingClaim=backups';
const RECOVER = 'recover.claims={data-phxqueue-0},restore.existingClaim=backups,restore.from=shop/recovered.backup';

async function createClaim({ kubelet, output }: Namespace, name: string, mode: string): Promise<void> {
  const spec = { accessModes: [mode], resources: { requests: { storage: '1Gi' } } };
  const file = join(kubelet.folder, 'claim.json');
  writeFileSync(file, JSON.stringify({ apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata: { name }, spec }));
  await output(`kubectl create -f ${file}`);
}

async function stop(...runs: Run[]): Promise<void> {
  for (const run of runs) run.child.kill('SIGTERM');
  await Promise.all(runs.map((run) => run.succeeded()));
}

kubernetesTest('the chart names the value that a backup, a restore or a recovery lacks', async (t, { output }) => {
  const cases = {
    'backup.follow.enabled=true': /backup\.follow\.destination must be s3:/,
    [`${TO_CLAIM},backup.follow.destination=/mnt/backups`]: /relative path/,
    [`${TO_CLAIM},backup.follow.destination=gs://backups`]: /relative path/,
    [`${TO_CLAIM},backup.follow.destination=s3://backups`]: /set backup\.recipients/,
    [`${TO_CLAIM},backup.follow.keep=week`]: /keep/,
    'backup.recipients={AGE-SECRET-KEY-1}': /takes the public keys/,
    'restore.from=monday.backup': /restore\.from is a path on a volume/,
    'restore.from=../monday.backup,restore.existingClaim=backups': /relative path/,
    'restore.from=s3://backups,restore.at=yesterday': /restore\.at must be a time/,
    'restore.from=s3://backups,adminKey.existingSecret=': /set adminKey\.existingSecret/,
    'restore.hold=false': /every restore holds/,
    'restore.form=s3://backups': /form/,
    'recover.claims={data-phxqueue-0}': /name it in restore\.from/,
    [`${RECOVER},restore.series=a`]: /clear restore\.at and restore\.series/,
    [`${RECOVER},restore.identitySecret=deleted`]: /clear restore\.identitySecret/,
  };
  for (const [values, message] of Object.entries(cases)) {
    const command = `helm template phxqueue ${CHART} --set adminKey.existingSecret=admin --set ${values}`;
    t.regex((await t.throwsAsync(output(command)))?.message.split('Error:')[1] ?? '', message, values);
  }
});

kubernetesTest(
  'the follower is scraped and admitted, and only the restore gets the identity',
  async (t, { output }) => {
    const objects = objectsIn(
      await output(`helm template phxqueue ${CHART} --set ${TO_BUCKET},monitoring.enabled=true,networkPolicy.enabled=true
      --set adminKey.existingSecret=admin,tls.existingSecret=tls,restore.from=s3://backups/a
      --set restore.identitySecret=identity,restore.existingSecret=bucket,restore.at=2030-01-07T09:14:59Z`),
    );
    const specOf = (kind: string, name: string) =>
      objects.find((each) => each.kind === kind && each.metadata.name === name).spec;
    const follower = (kind: string) => specOf(kind, 'phxqueue-backup-follower');
    const { labels } = follower('Deployment').template.metadata;
    t.notDeepEqual(labels, specOf('Service', 'phxqueue').selector);
    t.deepEqual([follower('Service').selector, follower('ServiceMonitor').selector.matchLabels], [labels, labels]);
    t.deepEqual(specOf('NetworkPolicy', 'phxqueue').ingress[0].from[1], { podSelector: { matchLabels: labels } });
    like(t, follower('NetworkPolicy'), {
      podSelector: { matchLabels: labels },
      ingress: [{ ports: [{ port: 7403 }] }],
    });
    // The alerts cover the jobs that begin with "phxqueue", and expect lasting pod names in those with "phxqueue/".
    t.regex(follower('ServiceMonitor').endpoints[0].relabelings[0].replacement, /^phxqueue[^/]/);

    const { initContainers, containers } = specOf('StatefulSet', 'phxqueue').template.spec;
    like(t, initContainers, [{ name: 'restore', envFrom: [{ secretRef: { name: 'bucket', optional: true } }] }]);
    t.regex(initContainers[0].args.join(' '), /--at 2030-01-07T09:14:59Z --identity \S+$/);
    t.notRegex(JSON.stringify(containers), /identity|bucket/);
  },
);

kubernetesTest('an upgrade keeps the old follower until the new one is ready', async (t, namespace) => {
  const { kubelet, output } = namespace;
  await extractRelease('0.8.0', kubelet.folder);
  await output(`helm install phxqueue ${join(kubelet.folder, CHART)}`);
  // With this flag, the chart gets the defaults of the installed chart, such as restore.hold.
  const upgrade = (values: string) =>
    output(`helm upgrade phxqueue ${CHART} --no-hooks --reuse-values --set ${values}`);
  await upgrade(TO_BUCKET);
  const [old] = await kubelet.pods(1, FOLLOWER);
  await kubelet.report(old?.metadata.name ?? '', 'available');
  await upgrade('image.tag=next,restore.from=s3://backups/a');
  const next = (await kubelet.pods(2, FOLLOWER)).find(({ metadata }) => metadata.uid !== old?.metadata.uid);
  await kubelet.report(next?.metadata.name ?? '', 'available');
  like(t, await kubelet.pods(1, FOLLOWER), [{ metadata: { uid: next?.metadata.uid } }]);
  t.regex(await output('kubectl get statefulset phxqueue -o jsonpath={..args}'), /"--with-peers"/);

  const surge = () => output('kubectl get deployment phxqueue-backup-follower -o jsonpath={..maxSurge}');
  await createClaim(namespace, 'backups', 'ReadWriteMany');
  await createClaim(namespace, 'disk', 'ReadWriteOnce');
  await upgrade(TO_CLAIM);
  t.is(await surge(), '1');
  await upgrade('backup.existingClaim=disk');
  t.is(await surge(), '0');
  await t.throwsAsync(upgrade('restore.from=monday.backup'), { message: /must be ReadWriteMany/ });
  await t.throwsAsync(upgrade(`${RECOVER},recover.claims={data-0}`), { message: /data-0, which does not exist/ });
});

kubernetesTest('a recovery stops the nodes, but a rollback to its revision does not', async (t, namespace) => {
  const { kubelet, output } = namespace;
  await output(`helm install phxqueue ${CHART} --set replicas=1`);
  await kubelet.pods(1);
  await createClaim(namespace, 'backups', 'ReadWriteMany');
  const upgrade = (values: string) =>
    output(`helm upgrade phxqueue ${CHART} --reset-then-reuse-values --set ${values}`);
  const replicas = () => output('kubectl get statefulset phxqueue -o jsonpath={.spec.replicas}');
  const withJob = async (name: string, command: Promise<string>): Promise<void> => {
    const succeed = async (): Promise<void> => {
      const [pod] = (await kubelet.pods(1, `job-name=phxqueue-${name}`)) as [Pod];
      await output(`kubectl patch pod ${pod.metadata.name} --subresource status -p {"status":{"phase":"Succeeded"}}`);
    };
    await Promise.all([command, succeed()]);
  };
  // The manual lets an operator repeat the first step.
  for (const _ of [1, 2]) {
    await withJob('recover', upgrade(RECOVER));
    t.is(await replicas(), '0');
    // This control plane has no garbage collector, which would delete the pods of the replaced StatefulSet.
    await output('kubectl delete pod phxqueue-0 --ignore-not-found');
    await kubelet.pods(0);
  }
  await withJob('rollout', upgrade('recover=null'));
  const [before] = await kubelet.pods(1);
  await kubelet.report('phxqueue-0', 'available');

  t.notRegex(await output('helm get manifest phxqueue --revision 2'), /replicas: 0/);
  await withJob('rollout', output('helm rollback phxqueue 2'));
  t.is(await replicas(), '1');
  like(t, await kubelet.pods(1), [{ metadata: { uid: before?.metadata.uid } }]);
  // That revision still has the values of the recovery.
  await output('kubectl wait statefulset/phxqueue --for jsonpath={.status.readyReplicas}=1');
  await t.throwsAsync(upgrade('image.tag=next'), { message: /--set recover=null/ });
  await withJob('rollout', upgrade('recover=null'));
  t.is(await replicas(), '1');
});

kubernetesTest('a node restores an encrypted folder once, and restarts without the identity', async (t, namespace) => {
  const { kubelet, output } = namespace;
  const identity = await generateIdentity();
  await output(`helm install phxqueue ${CHART} --set replicas=1,${TO_CLAIM},backup.enabled=true
    --set backup.recipients={${await identityToRecipient(identity)}}`);

  // While the cluster is down, the follower's pod must not keep Helm from repairing it.
  const [metrics, api] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string];
  const [pod] = (await kubelet.pods(1, FOLLOWER)) as [Pod];
  kubelet.addresses['phxqueue:7400'] = api;
  const waiting = await kubelet.start(pod, { '0.0.0.0:7403': metrics });
  const statusOf = async (path: string) => (await fetch(`http://${metrics}${path}`).catch(() => null))?.status;
  await until('the waiting follower is ready', async () => (await statusOf('/readyz')) === 200, POLL_MS);
  t.is(await statusOf('/metrics'), 503);
  waiting.child.kill('SIGTERM');
  await waiting.ended();

  const first = await startNodes(t, kubelet, 'phxqueue', 1);
  const follower = await kubelet.start(pod, { '0.0.0.0:7403': metrics });
  await follower.prints('the series is restorable');
  t.is(await statusOf('/metrics'), 200);
  await first.cli('phxqueue queue create orders; phxqueue send orders before');
  await output('kubectl create job now --from cronjob/phxqueue-backup');
  await kubelet.runJob('now');
  const files = join(kubelet.folder, 'backups/phxqueue');
  t.regex(readFileSync(join(files, readdirSync(files).join()), 'latin1'), /^age-encryption/);
  await stop(follower);
  await stop(...first.nodes);

  // The CA comes back as the manual says, from a copy of its Secret.
  const { key } = await kubelet.secret('phxqueue-admin');
  const [ca, ca_file] = [await kubelet.secret('phxqueue-ca'), join(kubelet.folder, 'ca.yaml')];
  writeFileSync(ca_file, await output('kubectl get secret phxqueue-ca-key -o yaml'));
  await output('helm uninstall phxqueue');
  await output('kubectl delete secrets,pods --all');
  rmSync(join(kubelet.folder, 'data-phxqueue-0'), { recursive: true });
  await output(`kubectl create -f ${ca_file}`);
  await output(`kubectl create secret generic phxqueue-admin --from-literal key=${key}`);
  await output(`kubectl create secret generic identity --from-literal identity=${identity}`);
  await output(`helm install phxqueue ${CHART} --set replicas=1,adminKey.existingSecret=phxqueue-admin
    --set restore.existingClaim=backups,restore.from=shop/continuous,restore.identitySecret=identity`);
  t.deepEqual(await kubelet.secret('phxqueue-ca'), ca);
  const restored = await startNodes(t, kubelet, 'phxqueue', 1);
  t.regex(await restored.cli('phxqueue backup resume; phxqueue send orders after'), /Resumed/);
  await stop(...restored.nodes);

  await output('kubectl delete secret/identity pod/phxqueue-0');
  const { cli } = await startNodes(t, kubelet, 'phxqueue', 1);
  const received = await cli('for _ in 1 2; do phxqueue receive orders --ack --wait 60s; done');
  t.deepEqual(received.match(/before|after/g)?.sort(), ['after', 'before']);
});

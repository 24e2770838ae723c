// Replaces the pods that lack the StatefulSet's latest revision, and ends once all pods are available. It follows the
// rules of deploy/kubernetes/rollout.sh, but needs no kubectl, which the image lacks. The Job's deadline limits it.
import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';

const PAUSE_MS = 2_000;
const REQUEST_MS_MAX = 30_000;

const [name, account_folder] = process.argv.slice(2);
const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port } = process.env;
const origin = `https://${host.includes(':') ? `[${host}]` : host}:${port}`;
const readAccount = (file) => readFileSync(`${account_folder}/${file}`, 'utf8').trim();
const namespace = `namespaces/${readAccount('namespace')}`;

/** The ids of the pods that were unready when the rollout began. */
let broken;

async function call(path, body) {
  const reply = await fetch(origin + path, {
    method: body === undefined ? 'GET' : 'POST',
    // The kubelet renews the token's file.
    headers: { authorization: `Bearer ${readAccount('token')}`, 'content-type': 'application/json' },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(REQUEST_MS_MAX),
  });
  const answer = await reply.json();
  if (!reply.ok) throw new Error(answer.message);
  return answer;
}

async function listPods() {
  const selector = encodeURIComponent(`app.kubernetes.io/name=${name},statefulset.kubernetes.io/pod-name`);
  const { items } = await call(`/api/v1/${namespace}/pods?labelSelector=${selector}`);
  return items
    .filter(({ metadata }) => metadata.deletionTimestamp === undefined)
    .map(({ metadata, status }) => ({
      name: metadata.name,
      uid: metadata.uid,
      revision: metadata.labels['controller-revision-hash'],
      is_ready: status.conditions?.some((each) => each.type === 'Ready' && each.status === 'True') ?? false,
      has_crashed: [status.initContainerStatuses, status.containerStatuses]
        .flat()
        .some((each) => each?.restartCount > 1),
    }));
}

/** Unlike a deletion, an eviction obeys the disruption budget, which also counts the pods that a drain takes. */
function evict(pod) {
  return call(`/api/v1/${namespace}/pods/${pod.name}/eviction`, {
    apiVersion: 'policy/v1',
    kind: 'Eviction',
    metadata: { name: pod.name },
    // A late request must not evict the pod's successor.
    deleteOptions: { preconditions: { uid: pod.uid } },
  });
}

/** Evicts at most one pod. Resolves to a line for the log, or to null when the rollout is complete. */
async function step() {
  const { metadata, spec, status } = await call(`/apis/apps/v1/${namespace}/statefulsets/${name}`);
  const pods = await listPods();
  const outdated = pods.filter(({ revision }) => revision !== status.updateRevision);
  const unready = pods.filter(({ is_ready }) => !is_ready);
  broken ??= new Set(unready.map(({ uid }) => uid));
  if (status.observedGeneration !== metadata.generation) return 'Waiting for the StatefulSet controller.';

  // Only the controller's count includes minReadySeconds, but it may lag behind the pods.
  const available = Math.min(status.availableReplicas ?? 0, pods.length - unready.length);
  const is_counted = (status.updatedReplicas ?? 0) + outdated.length === spec.replicas;
  if (is_counted && outdated.length === 0 && available === spec.replicas) return null;
  const is_bad_revision = unready.some(
    ({ revision, has_crashed }) => has_crashed && revision === status.updateRevision,
  );
  const next = outdated.find(({ uid, is_ready }) => {
    // No node is ready without a majority, so broken pods cannot wait for each other.
    if (!is_ready && broken.has(uid)) return !is_bad_revision;
    return is_counted && available - (is_ready ? 1 : 0) === spec.replicas - 1;
  });
  if (next === undefined) {
    const names = unready.map((pod) => pod.name).join(', ') || 'none';
    return `Waiting with ${available} of ${spec.replicas} pods available. Unready: ${names}.`;
  }
  await evict(next);
  return `Replacing ${next.name}.`;
}

// The first process of a container ignores a signal that it does not handle, and a deleted Job must stop evicting.
process.on('SIGTERM', () => process.exit(1));

let last_line = '';
for (;;) {
  const line = await step().catch((error) => `Will retry: ${(error.cause ?? error).message}`);
  if (line === null) break;
  if (line !== last_line) console.log(line);
  last_line = line;
  await delay(PAUSE_MS);
}
console.log('All pods run the latest revision.');

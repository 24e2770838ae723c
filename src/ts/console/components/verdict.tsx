import type { ComponentChildren, JSX } from 'preact';
import type { ClusterJson } from '../api_types.js';
import type { Resource } from '../resource.js';
import type { Tone } from './feedback.js';

const HEALTH = {
  healthy: ['good', 'Healthy'],
  degraded: ['warning', 'Degraded'],
  unavailable: ['bad', 'Unavailable'],
} as const;

/** A verdict in one or two words, followed by its reason. */
export function Verdict(props: { tone: Tone; title: string; children: ComponentChildren }): JSX.Element {
  return (
    <span class={`verdict ${props.tone}`} role="status">
      <strong>{props.title}</strong> <span>{props.children}</span>
    </span>
  );
}

/** A held cluster is `degraded`, which would understate that it delivers nothing. */
function verdictOf({ health, stores }: ClusterJson): readonly [tone: Tone, title: string] {
  return health.status === 'degraded' && stores.some(({ held }) => held) ? ['warning', 'Held'] : HEALTH[health.status];
}

/** The health of the cluster. It never shows an old verdict once the gateway has stopped answering. */
export function Health({ cluster: { data, error } }: { cluster: Resource<ClusterJson> }): JSX.Element {
  const [tone, title] =
    error !== undefined ? (['bad', 'Unknown'] as const) : data ? verdictOf(data) : (['neutral', 'Checking…'] as const);
  return (
    <Verdict tone={tone} title={title}>
      {error?.message ?? data?.health.reason}
    </Verdict>
  );
}

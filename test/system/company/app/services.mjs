// What the company's Node.js programs share: the cluster and the providers.
import { readFileSync } from 'node:fs';
import { connect } from 'phxqueue';

const { PHXQUEUE_URL, PHXQUEUE_API_KEY, PHXQUEUE_CA_FILE, PROVIDERS_URL } = process.env;

export function connectToCluster(options = {}) {
  const tls = { ca: readFileSync(PHXQUEUE_CA_FILE) };
  return connect(PHXQUEUE_URL.split(','), { apiKey: PHXQUEUE_API_KEY, tls, ...options });
}

export async function callProvider(action, request, idempotencyKey) {
  const response = await fetch(`${PROVIDERS_URL}/${action}`, {
    method: 'POST',
    headers: { 'idempotency-key': idempotencyKey },
    body: JSON.stringify(request),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`${action} answered ${response.status}: ${text}`);
}

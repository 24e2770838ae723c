/** Which tokens give their holder a person's share of the calls to the provider. */
import test from 'ava';
import { SILENT_LOGGER } from '../../../../src/ts/common/diagnostics/logger.js';
import { PROCESS_ENVIRONMENT } from '../../../../src/ts/common/time/environment.js';
import { Oidc } from '../../../../src/ts/gateway/auth/oidc/oidc.js';
import { MockIssuer } from '../../../support/mock_issuer.js';
import { settingsFor } from './fixture.js';

test('a token names a person at any age, but only if it is for this issuer and client', async (t) => {
  const issuer = await MockIssuer.start(t);
  const oidc = new Oidc(settingsFor(issuer), PROCESS_ENVIRONMENT, SILENT_LOGGER);
  t.teardown(() => oidc.close());
  t.is(await oidc.subjectOf(await issuer.token({ exp: 1 })), 'user-1');
  for (const claims of [{ iss: `${issuer.url}/other` }, { aud: 'other' }, { azp: 'other' }]) {
    t.is(await oidc.subjectOf(await issuer.token(claims)), undefined);
  }
});

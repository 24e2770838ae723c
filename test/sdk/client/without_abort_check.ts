/**
 * Turns off the extension with which a worker checks a message that has waited. On a busy machine it would add requests
 * to those that a test scripts. starts.test.ts covers that check.
 */
import { Lease } from '../../../src/ts/sdk/leases/lease.js';

Lease.prototype.isConfirmed = () => true;

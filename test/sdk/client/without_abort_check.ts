/**
 * Turns off the extension with which a worker checks a message that has waited. On a busy machine it would add requests
 * to those that a test scripts. starts.test.ts covers that check.
 */
import { Lease } from '../../../src/ts/sdk/leases/lease.js';

const { isConfirmed } = Lease.prototype;
// A mock would retain every lease.
Object.assign(Lease.prototype, { isConfirmed: () => true });
// The event loop runs empty after each test file, so the next file in this process gets the original.
process.once('beforeExit', () => Object.assign(Lease.prototype, { isConfirmed }));

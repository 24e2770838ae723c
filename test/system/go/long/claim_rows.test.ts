/** The claims of Node.js and Python have the same outcomes as those of Go in ../claim_rows.test.ts. */
import { claimRowsTest } from '../claim_rows.js';

claimRowsTest('Node.js with a pool of pg has the outcome of each row', 'node');
claimRowsTest('Python with a pool of psycopg has the outcome of each row', 'python');

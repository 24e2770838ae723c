import { testConformance } from '../conformance.js';

testConformance(false);

import { testConformance } from './conformance.js';

testConformance(true);

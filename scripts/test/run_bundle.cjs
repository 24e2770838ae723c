// The entry point that replaces a program when a test has preloaded code of its own. See start_from_bundle.cjs.
const { bundleOf, run } = require('./bundle_cache.cjs');

run(bundleOf(process.argv[1]));

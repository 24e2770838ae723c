// `startServer` of `phxqueue/testing` gives its server none of the caller's NODE_OPTIONS.
const { ChildProcess } = require('node:child_process');

/** Preloads a file into each server that this process starts with `startServer`. */
function preloadInTestServers(file) {
  const { spawn } = ChildProcess.prototype;
  const restore = (pair) => (pair === 'NODE_OPTIONS=' ? `${pair}--require ${JSON.stringify(file)}` : pair);
  ChildProcess.prototype.spawn = function (options) {
    const is_test_server = options.args[1]?.endsWith('/serve/temporary.js');
    return spawn.call(this, is_test_server ? { ...options, envPairs: options.envPairs.map(restore) } : options);
  };
}

module.exports = { preloadInTestServers };
